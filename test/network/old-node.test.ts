import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { createNetworkKey } from '../../src/network/network-key.ts'
import { startNode, tempDir } from './support/nodes.ts'

/** Calls `start` as if numbers were their own hashes: those with the same low bits take long to add to a set. */
function underOldNode<T>(start: () => T): T {
  let now = 0
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now)
  class OldSet extends Set<unknown> {
    override add(value: unknown): this {
      now += typeof value === 'string' && Number(value) % 1024 === 0 ? 1000 : 1
      return super.add(value)
    }
  }
  vi.stubGlobal('Set', OldSet)
  try {
    return start()
  } finally {
    vi.unstubAllGlobals()
    clock.mockRestore()
  }
}

it('under a Node that strangers can stop with texts of digits, a node starts only in a private network', async () => {
  const dataDir = await tempDir()
  const networkKey = join(dataDir, 'network.key')
  await createNetworkKey(networkKey)
  await expect(underOldNode(async () => await startNode({ dataDir, profile: 'open' }))).rejects.toMatchObject({
    code: 'NS_E_CONFIG',
    message: expect.stringContaining('CVE-2026-21717') as string
  })
  await underOldNode(async () => await startNode({ dataDir, profile: 'open', networkKey }))
})
