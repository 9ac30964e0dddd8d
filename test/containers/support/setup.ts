// Match the umask of a node.
process.umask(0o077)
