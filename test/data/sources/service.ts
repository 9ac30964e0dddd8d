import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { onTestFinished } from 'vitest'
import { openConnections } from '../../../src/network/network-guard.ts'

/** Starts a loopback server and connections that may reach it. Both close after the test. */
export async function startService(answer?: RequestListener) {
  const server = createServer(answer).listen(0, '127.0.0.1')
  const connections = openConnections(true)
  onTestFinished(async () => {
    server.closeAllConnections()
    server.close()
    await connections.close()
  })
  await once(server, 'listening')
  return { server, connections, endpoint: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
}
