import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import { type AddressInfo, createServer, Socket } from 'node:net'
import tls from 'node:tls'
import { fetch } from 'undici'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openConnections } from '../../../src/network/network-guard.ts'
import { selfSignedCertificate } from '../../support/certificate.ts'

/** Larger than the kernel's socket buffers. */
const BODY = Buffer.alloc(16 * 1024 ** 2)

it.runIf(process.platform === 'linux').each(['a bucket', 'a bucket with TLS', 'a webhook'])(
  'frees the kernel buffers for %s that responds and stops reading',
  async kind => {
    const [connections, pem] = [openConnections(true), selfSignedCertificate()]
    onTestFinished(connections.close)
    const answer = (socket: Socket): void => {
      onTestFinished(() => void socket.destroy())
      socket.on('error', () => undefined).once('readable', () => socket.write('HTTP/1.1 204 No Content\r\n\r\n'))
    }
    const server = kind.endsWith('TLS') ? tls.createServer({ cert: pem, key: pem }, answer) : createServer(answer)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    onTestFinished(() => void server.close())
    const { port } = server.address() as AddressInfo
    const dials = vi.spyOn(Socket.prototype, 'connect')
    onTestFinished(() => dials.mockRestore())
    const { dispatcher, httpAgent, httpsAgent } = connections
    if (kind === 'a webhook') await fetch(`http://127.0.0.1:${port}`, { method: 'POST', body: BODY, dispatcher })
    else {
      const options = { host: '127.0.0.1', port, method: 'PUT', ca: pem }
      const [client, agent] = kind.endsWith('TLS') ? [https, httpsAgent] : [http, httpAgent]
      const request = client.request({ ...options, agent }).on('error', () => undefined)
      await once(request.end(BODY), 'response')
      request.destroy()
    }
    const [tcp] = dials.mock.contexts as [Socket]
    if (!tcp.closed) await new Promise(resolve => tcp.once('close', resolve))
    const towards = new RegExp(`:\\w{4} 0100007F:${port.toString(16).padStart(4, '0')} `, 'i')
    expect(readFileSync('/proc/net/tcp', 'utf8').match(towards)).toBeNull()
  }
)
