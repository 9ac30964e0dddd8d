import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { expect, it } from 'vitest'
import { RegistryClient } from '../../../src/runtime/images/registry.ts'
import { deadline } from '../../../src/util/deadline.ts'

const LAYER = randomBytes(300_000)
const CUT = 100_000

it.each([
  ['honours', true],
  ['ignores', false]
])('resumes a layer after a lost connection to a registry that %s ranges', async (_, hasRanges) => {
  const starts: number[] = []
  await using server = createServer(({ headers }, response) => {
    starts.push(Number(/\d+/.exec(headers.range ?? '0')?.[0]))
    const start = hasRanges ? (starts.at(-1) ?? 0) : 0
    response.writeHead(start > 0 ? 206 : 200, { 'content-length': LAYER.length - start, connection: 'close' })
    if (starts.length > 1) response.end(LAYER.subarray(start))
    else response.write(LAYER.subarray(0, CUT), () => setTimeout(() => response.destroy(), 100))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const registry = `127.0.0.1:${(server.address() as AddressInfo).port}`

  const parts = await new RegistryClient(registry).blob({ registry, repository: 'app' }, 'sha256:0', deadline(60_000))

  expect((await buffer(parts)).equals(LAYER)).toBe(true)
  expect(starts).toHaveLength(2)
  expect(starts[1]).toBeGreaterThan(0)
})
