// Forwards TCP connections on this host, and delays each direction:
//
//     tsx test/bench/delay-proxy.ts PORT TARGET_PORT MILLISECONDS
import { connect, createServer, type Socket } from 'node:net'

const [port = 0, targetPort = 0, delayMs = 0] = process.argv.slice(2).map(Number)

function forward(from: Socket, to: Socket): void {
  from.setNoDelay()
  from.on('data', bytes => setTimeout(() => to.write(bytes), delayMs))
  from.on('error', () => undefined).on('close', () => setTimeout(() => to.destroy(), delayMs))
}

createServer(client => {
  const server = connect(targetPort, '127.0.0.1')
  forward(client, server)
  forward(server, client)
}).listen(port, () => console.log('listening'))
process.stdin.on('end', () => process.exit()).resume()
