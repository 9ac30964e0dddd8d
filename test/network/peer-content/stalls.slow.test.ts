import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { LIMITS } from '../../../src/model/limits.ts'
import { startSwarm } from './swarm.ts'

it.each([
  ['answers no grant', 'has'],
  ['sends nothing', 'content']
] as const)('gives up on a holder that %s, once', async (_, method) => {
  const { addWorker, addBlob, sent } = await startSwarm({ timeoutScale: 1 })
  const [holder, receiver] = [await addWorker(), await addWorker()]
  const blobs = [await addBlob(), await addBlob()]
  for (const blob of blobs) await holder.fetch(blob)
  const stalled = vi.spyOn(holder.blobs, method).mockReturnValue(new Promise<never>(() => undefined))
  for (const blob of blobs) await receiver.fetch(blob)
  expect([stalled.mock.calls.length, sent.blobs]).toEqual([1, 4])
})

it('waits out both stalls with longer timeouts', async () => {
  const { addWorker, addBlob, sent } = await startSwarm({ timeoutScale: 20 })
  const [holder, receiver, blob] = [await addWorker(), await addWorker(), await addBlob()]
  await holder.fetch(blob)
  const { blobs } = holder
  const stall = async (): Promise<void> => await delay(1.2 * LIMITS.peerLagMs)
  vi.spyOn(blobs, 'has').mockImplementationOnce((...args) => stall().then(() => blobs.has(...args)))
  vi.spyOn(blobs, 'content').mockImplementationOnce((...args) => stall().then(() => blobs.content(...args)))
  await receiver.fetch(blob)
  expect(sent.blobs).toBe(1)
})
