import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { createNetworkKey } from '../../../src/network/network-key.ts'
import { isVulnerableToHashFlooding } from '../../../src/util/hash-flooding.ts'
import { startNode, tempDir } from '../support/nodes.ts'

/** Calls `start` as if numeric strings hashed to their value, so that those with equal low bits collide in a Set. */
function underOldNode<T>(start: () => T, node = '20.19.0'): T {
  let now = 0
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now)
  class OldSet extends Set<unknown> {
    override add(value: unknown): this {
      now += typeof value === 'string' && Number(value) % 1024 === 0 ? 1000 : 1
      return super.add(value)
    }
  }
  vi.stubGlobal('Set', OldSet)
  const versions = vi.spyOn(process, 'versions', 'get').mockReturnValue({ ...process.versions, node })
  try {
    return start()
  } finally {
    vi.unstubAllGlobals()
    clock.mockRestore()
    versions.mockRestore()
  }
}

it('starts only in a private network on a Node.js that is vulnerable to hash flooding', async () => {
  const dataDir = await tempDir()
  const networkKey = join(dataDir, 'network.key')
  await createNetworkKey(networkKey)
  await expect(underOldNode(async () => await startNode({ dataDir, profile: 'open' }))).rejects.toMatchObject({
    code: 'NS_E_CONFIG',
    message: expect.stringContaining('CVE-2026-21717') as string
  })
  await underOldNode(async () => await startNode({ dataDir, profile: 'open', networkKey }))
})

it('ignores the timing on releases that have the fix', () => {
  const versions = ['20.20.1', '20.20.2', '22.9.9', '22.23.0', '23.11.1', '24.14.0', '24.14.1', '26.0.0']
  const vulnerable = versions.filter(version => underOldNode(isVulnerableToHashFlooding, version))
  expect(vulnerable).toEqual(['20.20.1', '22.9.9', '23.11.1', '24.14.0'])
})
