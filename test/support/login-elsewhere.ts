import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { onTestFinished, vi } from 'vitest'
import { folder } from './folder.ts'
import { mockCoordinator } from './mock-coordinator.ts'

/** Logs the CLI in to a mock remote coordinator until the test ends. */
export async function logInToMockCoordinator(responseFor: (path: string) => string): Promise<void> {
  const server = mockCoordinator((request, response) => response.end(responseFor(request.url ?? '')))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => {
    vi.unstubAllEnvs()
    server.closeAllConnections()
    server.close()
  })
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder({ 'api.json': { url, token: 'token' } }))
  for (const name of ['NIGHTSHIFT_DATA', 'NIGHTSHIFT_CLUSTER']) vi.stubEnv(name, await folder())
}
