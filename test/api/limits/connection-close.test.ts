import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { connect, type Socket } from 'node:net'
import tls from 'node:tls'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createServer } from '../../../src/api/server.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'

/** Fits in the server's kernel send buffer, but not in the receive buffer of a client that does not read. */
const RESPONSE_BODY = 'a'.repeat(600_000)
const pem = selfSignedCertificate()

/** The /proc/net/tcp entries for the server side of a connection. */
function kernelSockets({ localPort = 0, remotePort = 0 }: Pick<Socket, 'localPort' | 'remotePort'>): readonly string[] {
  const [from, to] = [localPort, remotePort].map(port => port.toString(16).toUpperCase().padStart(4, '0'))
  return readFileSync('/proc/net/tcp', 'utf8')
    .split('\n')
    .filter(line => line.includes(`:${from} 0100007F:${to} `))
}

describe.runIf(process.platform === 'linux').each(['without', 'with'])('%s TLS', way => {
  /** Resolves once the kernel has buffered a whole response that the client has not read. */
  async function bufferResponse(headers = '') {
    const remote = way === 'with' ? { tls: { cert: pem, key: pem } } : {}
    const server = createServer('coordinator', createLogger('error', {}), remote)
    onTestFinished(async () => await server.close())
    const route = vi.fn<() => Promise<string>>(async () => RESPONSE_BODY)
    server.get('/', route)
    const port = Number(new URL(await server.listen({ host: '127.0.0.1', port: 0 })).port)
    const client = way === 'with' ? tls.connect({ port, host: '127.0.0.1', ca: pem }) : connect(port, '127.0.0.1')
    onTestFinished(() => void client.destroy())
    client.on('error', () => undefined).write(`GET / HTTP/1.1\r\nHost: localhost\r\n${headers}\r\n`)
    const [tcp] = (await once(server.server, 'connection')) as [Socket]
    const ends = { localPort: tcp.localPort, remotePort: tcp.remotePort }
    const closed = new Promise(resolve => tcp.once('close', resolve))
    const [{ socket }, answer] = (await once(server.server, 'request')) as [IncomingMessage, ServerResponse]
    await once(answer, 'finish')
    return { client, tcp, socket, closed, ends, route }
  }

  it.each(['closes its end', 'is sent away', 'is sent away while it ends', 'is silent for long', 'asks on'])(
    'frees the kernel buffers of a client that stops reading and %s',
    async how => {
      const { client, tcp, socket, closed, ends, route } = await bufferResponse()
      expect(kernelSockets(ends)).toHaveLength(1)
      if (how === 'closes its end') client.end()
      else if (how === 'is sent away') tcp.destroy()
      else if (how === 'is sent away while it ends') process.nextTick((ending: Socket) => ending.destroy(), tcp.end())
      else socket.emit('timeout')
      if (how === 'is silent for long') socket.emit('timeout')
      if (how === 'asks on') client.write('GET / HTTP/1.1\r\nHost: localhost\r\n\r\n')
      await closed
      expect(kernelSockets(ends)).toEqual([])
      // Browsers resend a request whose connection closed, so it must not have run.
      expect(route).toHaveBeenCalledOnce()
    }
  )

  it.each(['asked for the end', 'was silent'])(
    'keeps the connection until a slow reader that %s has the whole response',
    async how => {
      const { client, tcp, socket, closed } = await bufferResponse(how === 'was silent' ? '' : 'Connection: close\r\n')
      if (how === 'was silent') socket.emit('timeout')
      if (!socket.writableFinished && !socket.destroyed) await once(socket, 'finish')
      expect(tcp.destroyed).toBe(false)
      expect((await client.toArray()).join('').endsWith(`\r\n${RESPONSE_BODY}`)).toBe(true)
      await closed
    }
  )
})
