/** A program for `node -e` that lets anyone run commands over SSH on a loopback port, which it prints. */
export const sshServer = (ssh2: string): string => `
  const { Server } = require("${ssh2}")
  const { spawn } = require("child_process")
  const onExec = (accept, _, { command }) => {
    const [stream, child] = [accept(), spawn("sh", ["-c", command])]
    stream.pipe(child.stdin.on("error", () => {}))
    child.stdout.pipe(stream, { end: false })
    child.on("close", code => (stream.exit(code), stream.end()))
  }
  const server = new Server({ hostKeys: [require("fs").readFileSync("host-key")] }, client => {
    client.on("authentication", login => login.accept()).on("error", () => {})
    client.on("session", accept => accept().on("exec", onExec))
  })
  server.listen(0, "127.0.0.1", () => console.log(String(server.address().port)))`
