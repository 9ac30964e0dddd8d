import { expect, it, onTestFinished, vi } from 'vitest'
import { EffectRunner } from '../../src/coordinator/io/effect-runner.ts'
import { FEED } from '../../src/coordinator/tables.ts'
import type { Turn } from '../../src/coordinator/turn.ts'
import type { RemoteStore } from '../../src/data/sources/store-types.ts'
import { isKept } from '../support/memory.ts'
import { Bench } from './support.ts'

it('limits concurrent input fetches per user without blocking other users', async () => {
  const bench = await Bench.open()
  const asked: string[] = []
  const answers: (() => void)[] = []
  const slow: Pick<RemoteStore, 'list'> = {
    list: async signal =>
      await new Promise((resolve, reject) => {
        answers.push(() => resolve([]))
        signal.addEventListener('abort', () => reject(signal.reason as Error))
      })
  }
  const openPlace = async ({ id }: { readonly id: string }) => {
    asked.push(id)
    return { store: slow as RemoteStore, name: 'a slow server' }
  }
  const runner = new EffectRunner({ ...bench.io, openPlace })
  onTestFinished(async () => {
    await runner.close()
    await bench.close()
  })
  const fetchFor = async (user: string, id: string): Promise<void> => {
    const { record } = await bench.job(id, 'SUBMITTED')
    Object.assign(record, { user, spec: { ...record.spec, dataSource: { dataSourceDescriptor: 'url' } } })
    await runner.run({ sends: [], effects: [{ kind: 'fetch-input', jobId: id }] } as unknown as Turn)
  }
  for (let n = 0; n < 20; n++) await fetchFor('eve', `j-eve-${n}`)
  await fetchFor('zoe', 'j-zoe')
  await vi.waitFor(() => expect(asked).toContain('j-zoe'))
  expect(asked).toHaveLength(17)
  answers[0]?.()
  await vi.waitFor(() => expect(asked).toHaveLength(18))

  // A removed job counts against no quota, so the queue must not retain it.
  const removed = new WeakRef(bench.io.state.jobs.get('j-eve-19') as object)
  bench.io.state.unfinishedJobs.clear()
  bench.io.state.jobs.delete('j-eve-19')
  await runner.run({ sends: [], effects: [{ kind: 'stop', jobId: 'j-eve-19' }] } as unknown as Turn)
  expect(await isKept(removed)).toBe(false)
})

it('reads the consumed events of an open job again if its cursor moves during a read', async () => {
  const bench = await Bench.open()
  const runner = new EffectRunner(bench.io)
  onTestFinished(async () => {
    await runner.close()
    await bench.close()
  })
  Object.assign(bench.io.state.config, { keepResultsBytes: 0 })
  const { record } = await bench.job('j-open', 'RUNNING')
  const open = { cursor: 0, firstEvent: 0, released: 0, lastReleased: -1, bytes: 30, releasedBytes: 0 }
  record.open = open
  const accepted = (chunk: number) =>
    FEED.put([record.id, chunk], { kind: 'accepted', chunk, epoch: 0, workers: [], bytes: 10 * (chunk + 1) })
  await bench.io.store.batch([0, 1, 2].map(accepted))

  // the store answers in a later turn of the event loop, so the first read outlasts this loop
  for (const cursor of [1, 2, 3]) {
    open.cursor = cursor
    await runner.run({ sends: [], effects: [{ kind: 'read-consumed', jobId: record.id }] } as unknown as Turn)
  }
  const eventsRead = () => bench.posted.map(event => event.kind === 'consumed-read' && event.entries.length)
  await expect.poll(eventsRead).toEqual([1, 3])
})
