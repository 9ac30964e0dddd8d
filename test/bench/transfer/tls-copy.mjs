// The least that Node can spend on sending a file: TLS 1.3 and one buffer. The sender prints its CPU seconds.
//
//     node tls-copy.mjs receive ADDRESS PEM FILE
//     node tls-copy.mjs send ADDRESS PEM FILE
import { once } from 'node:events'
import { createWriteStream, openSync, readFileSync, readSync } from 'node:fs'
import { connect, createServer } from 'node:tls'

const PORT = 4998
const [role, host, pemFile, file] = process.argv.slice(2)
const pem = readFileSync(pemFile)
if (role === 'receive') {
  const server = createServer({ key: pem, cert: pem }, socket => {
    socket.pipe(createWriteStream(file))
    server.close()
  })
  server.listen(PORT, host, () => console.log('listening'))
} else {
  const socket = connect({ host, port: PORT, ca: pem, servername: 'desktop' })
  await once(socket, 'secureConnect')
  const [fd, buffer, before] = [openSync(file), Buffer.alloc(256 * 1024), process.cpuUsage()]
  for (let count = readSync(fd, buffer); count > 0; count = readSync(fd, buffer))
    await new Promise(resolve => socket.write(buffer.subarray(0, count), resolve))
  const { user, system } = process.cpuUsage(before)
  console.log((user + system) / 1e6)
  socket.resume().end()
}
