// as nodes do
process.umask(0o077)
