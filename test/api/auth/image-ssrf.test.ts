import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { readEndpoint } from '../../../src/api/endpoint.ts'
import { localNetwork } from '../../support/network.ts'

it('does not pull from a private address when the owner plans an app of a member', async () => {
  const network = await localNetwork(0, '1000')
  onTestFinished(async () => await network.close())
  let asked = 0
  const registry = createServer((_, response) => {
    asked++
    response.writeHead(404).end()
  }).listen(0, '127.0.0.1')
  await once(registry, 'listening')
  onTestFinished(() => void registry.close())
  const ask = async (path: string, authorization: string, body: object, method = 'POST') => {
    const request = {
      method,
      headers: { authorization, 'content-type': 'application/json' },
      body: JSON.stringify(body)
    }
    return (await (await fetch(`${network.coordinator.apiUrl}/v1${path}`, request)).json()) as Record<string, string>
  }
  const owner = (await readEndpoint(join(network.dir, 'coordinator')))?.token ?? ''
  await ask('/auth/users', owner, { id: 'eve' })
  const { apiKey: member = '' } = await ask('/auth/api_key', owner, { name: 'a', userId: 'eve' })
  const { sha256 } = await ask('/computing/content', member, {}, 'PUT')
  const container = `127.0.0.1:${(registry.address() as AddressInfo).port}/backend:1`
  const manifest = { name: 'bait', version: '0.1', platform: 'docker', entrypoint: 'a', platform_config: { container } }
  const block = { manifest, files: [{ path: 'a', size: 2, sha256 }], register: true }
  const plan = async () => JSON.stringify(await ask('/computing/jobs/plan', owner, { app: 'bait' }))
  await ask('/dev/blocks', member, block)
  expect(await plan()).toContain('own network')
  expect(asked).toBe(0)
  // A block that the owner pushed stays trusted, whoever pushes it again.
  for (const key of [owner, member]) await ask('/dev/blocks', key, { ...block, register: false })
  await plan()
  expect(asked).toBeGreaterThan(0)
})
