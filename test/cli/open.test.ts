import { once } from 'node:events'
import { mkdir } from 'node:fs/promises'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { writeEndpoint } from '../../src/api/endpoint.ts'
import { requestDashboardUrl } from '../../src/sdk/dashboard-link.ts'
import { tunnelLines } from '../../src/cli/open.ts'
import { dataDirectory } from '../../src/util/paths.ts'
import { freePort } from '../support/data-servers.ts'
import { folder } from '../support/folder.ts'
import { localNetwork } from '../support/network.ts'
import { mockCoordinator } from '../support/mock-coordinator.ts'

it.each([['https://elsewhere.example/</script>#link=abc'], [['javascript:alert(1)#link=abc']]])(
  "keeps the dashboard URL on the coordinator's origin if it returns %j",
  async link => {
    const answer = { url: link, expiresAt: '2026-01-01T00:00:00Z' }
    const server = mockCoordinator((_, response) => response.end(JSON.stringify(answer))).listen(0, '127.0.0.1')
    onTestFinished(() => void server.close())
    await once(server, 'listening')
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
    const data = await folder()
    await writeEndpoint(data, { url, token: 'a' })
    expect(await requestDashboardUrl({ data })).toEqual({ ...answer, url: `${url}/#link=abc` })
  }
)

it('serves the dashboard on a fresh port, since another user may have held the fixed one', async () => {
  const network = await localNetwork(0, '1000', undefined, { apiPort: await freePort() })
  onTestFinished(network.close)
  const [data, { apiUrl, close }] = [`${network.dir}/coordinator`, network.coordinator]
  const { origin, hash } = new URL((await requestDashboardUrl({ data })).url)
  expect(origin).not.toBe(apiUrl)
  // API keys are used with the fixed address.
  expect(await (await fetch(origin)).text()).toContain(`data-api="${apiUrl}"`)
  const body = JSON.stringify({ link: hash.replace('#link=', '') })
  const headers = { origin, 'content-type': 'application/json' }
  expect((await fetch(`${origin}/v1/auth/session`, { method: 'POST', headers, body })).status).toBe(200)
  await close()
  await expect(fetch(origin)).rejects.toThrow('fetch failed')
})

it('suggests a tunnel for a loopback URL in an SSH session', () => {
  const env = { SSH_CONNECTION: '192.0.2.1 50000 192.0.2.2 2222', USER: 'ana' }
  expect(tunnelLines('http://127.0.0.1:40001/#link=a', env)).toEqual([
    'on your own machine, first run: ssh -N -L 40001:127.0.0.1:40001 -p 2222 ana@192.0.2.2'
  ])
  expect(tunnelLines('https://jobs.example/#link=a', env)).toEqual([])
  expect(tunnelLines('http://127.0.0.1:40001/#link=a', {})).toEqual([])
})

it("opens a worker's dashboard where no coordinator runs", async () => {
  const home = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', home)
  await expect(requestDashboardUrl({})).rejects.toMatchObject({ code: 'NS_E_NO_COORDINATOR' })
  const server = mockCoordinator((_, response) => response.end('{"url": "/#link=abc"}')).listen(0, '127.0.0.1')
  onTestFinished(() => void server.close())
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  expect(dataDirectory('worker')).toContain(home)
  await mkdir(dataDirectory('worker'), { recursive: true, mode: 0o700 })
  await writeEndpoint(dataDirectory('worker'), { url, token: 'a' })
  expect((await requestDashboardUrl({})).url).toBe(`${url}/#link=abc`)
})
