import { copyFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { startNode, startPair, tempDir, until } from '../support/nodes.ts'

it('keeps the first of two workers with one key, tells all three, and admits the other once it is alone', async () => {
  const { a: coordinator, b: original } = await startPair()
  const dataDir = await tempDir()
  await copyFile(join(original.dataDir, 'identity.key'), join(dataDir, 'identity.key'))
  const copy = await startNode({ dataDir, peers: [coordinator.address] })
  await until(() => copy.downs.length >= 2)
  for (const { transport } of [coordinator, original, copy])
    expect(transport.reachability().duplicates).toMatchObject([{ peer: original.transport.self }])
  expect(copy.transport.reachability().duplicates?.[0]?.remedy).toContain(dataDir)
  expect([coordinator.ups.length, coordinator.downs.length, original.downs.length]).toEqual([1, 0, 0])

  await original.transport.close()
  await until(() => coordinator.ups.length === 2)
})

it('reports nothing when a worker restarts', async () => {
  const { a: coordinator, b: worker } = await startPair()
  await worker.transport.close()
  await startNode({ dataDir: worker.dataDir, peers: [coordinator.address] })
  await until(() => coordinator.ups.length === 2)
  expect(coordinator.transport.reachability().duplicates).toBeUndefined()
})
