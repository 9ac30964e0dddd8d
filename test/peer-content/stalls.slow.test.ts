import { expect, it, vi } from 'vitest'
import { startSwarm } from './swarm.ts'

it.each([
  ['answers no grant', 'has'],
  ['sends nothing', 'content']
] as const)('gives up on a holder that %s, once', async (_, method) => {
  const { addWorker, addBlob, sent } = await startSwarm()
  const [holder, receiver] = [await addWorker(), await addWorker()]
  const blobs = [await addBlob(), await addBlob()]
  for (const blob of blobs) await holder.fetch(blob)
  const stalled = vi.spyOn(holder.blobs, method).mockReturnValue(new Promise<never>(() => undefined))
  for (const blob of blobs) await receiver.fetch(blob)
  expect([stalled.mock.calls.length, sent.blobs]).toEqual([1, 4])
})
