import { randomBytes } from 'node:crypto'
import type { ServerResponse } from 'node:http'
import { expect, it, onTestFinished, vi } from 'vitest'
import type { JobAccess } from '../../src/coordinator/access/jobs.ts'
import { systemClock as clock, systemRandom as random } from '../../src/node/system-services.ts'
import { ServiceKey } from '../../src/service/service-key.ts'
import { DELIVERIES, WEBHOOKS } from '../../src/service/tables.ts'
import { Webhooks } from '../../src/service/webhooks.ts'
import { createLogger } from '../../src/util/logger.ts'
import { startService } from '../data/sources/service.ts'
import { folder } from '../support/folder.ts'
import { heapBytes } from '../support/memory.ts'
import { openPlainStore } from '../support/plain-store.ts'
import { JobList } from '../../src/service/job-list.ts'

const MIB = 2 ** 20

it('frees the deliveries of a removed webhook while another is blocked', async () => {
  const unanswered: ServerResponse[] = []
  const { connections, endpoint: url } = await startService((_, response) => unanswered.push(response))
  const store = await openPlainStore(await folder())
  const key = new ServiceKey(randomBytes(32))
  const addHook = async (id: string, messages: number, chars: number): Promise<void> => {
    const message = { webhookId: id, body: 'a'.repeat(chars), madeAt: clock.now(), failures: 0, nextAt: 0 }
    await store.batch([
      WEBHOOKS.put(id, { id, userId: 'eve', url, events: [], createdAt: 0, sealed: key.seal('whsec_a', id) }),
      ...Array.from({ length: messages }, (_, seq) => DELIVERIES.put([id, seq], { ...message, id: id + seq, seq }))
    ])
  }
  await addHook('a', 6, 1)
  await addHook('b', 40, MIB / 2)
  const jobs = { ids: () => [], changedJobs: () => [] } as unknown as JobAccess
  const webhooks = await Webhooks.open({
    store,
    key,
    clock,
    random,
    jobs,
    list: new JobList(jobs),
    connections,
    log: createLogger('silent')
  })
  onTestFinished(async () => {
    await webhooks.close()
    await store.close()
  })
  await vi.waitFor(() => expect(unanswered).toHaveLength(4))
  const before = heapBytes()
  await webhooks.remove('eve', 'b')
  expect(before - heapBytes()).toBeGreaterThan(15 * MIB)

  for (const response of unanswered.splice(0)) response.end()
  await vi.waitFor(() => expect(unanswered).toHaveLength(2))
})

it('schedules the next attempt after Retry-After', async () => {
  const { connections, endpoint: url } = await startService((_, out) =>
    out.writeHead(429, { 'retry-after': '7200' }).end()
  )
  const store = await openPlainStore(await folder())
  const key = new ServiceKey(randomBytes(32))
  const madeAt = clock.now()
  await store.batch([
    WEBHOOKS.put('a', { id: 'a', userId: 'eve', url, events: [], createdAt: 0, sealed: key.seal('whsec_a', 'a') }),
    DELIVERIES.put(['a', 0], { id: 'm', seq: 0, webhookId: 'a', body: '', madeAt, failures: 0, nextAt: 0 })
  ])
  const jobs = { ids: () => [], changedJobs: () => [] } as unknown as JobAccess
  const webhooks = await Webhooks.open({
    store,
    key,
    clock,
    random,
    jobs,
    list: new JobList(jobs),
    connections,
    log: createLogger('silent')
  })
  onTestFinished(async () => {
    await webhooks.close()
    await store.close()
  })
  const nextAt = async () => (await DELIVERIES.get(store, ['a', 0]))?.nextAt
  await expect.poll(nextAt).toBeGreaterThanOrEqual(madeAt + 7_200_000)
})

it('bounds the bytes queued per webhook', async () => {
  const { connections, endpoint: url } = await startService(() => undefined)
  const store = await openPlainStore(await folder())
  const key = new ServiceKey(randomBytes(32))
  const hook = { id: 'a', userId: 'eve', url, createdAt: 0, sealed: key.seal('whsec_a', 'a') }
  await store.batch([WEBHOOKS.put('a', { ...hook, events: ['job.failed'] })])
  const job = { user: 'eve', createdAt: 1, state: 'FAILED', error: { message: 'a'.repeat(MIB) } }
  const allNoted = vi.fn<() => never[]>(() => [])
  const jobs = {
    ids: () => ['1', '2', '3', '4', '5'],
    has: () => true,
    summary: () => job,
    get: () => job,
    changedJobs: allNoted
  } as unknown as JobAccess
  const webhooks = await Webhooks.open({
    store,
    key,
    clock,
    random,
    jobs,
    list: new JobList(jobs),
    connections,
    log: createLogger('silent')
  })
  onTestFinished(async () => {
    await webhooks.close()
    await store.close()
  })
  await vi.waitFor(() => expect(allNoted).toHaveBeenCalled())
  const waiting: number[] = []
  for await (const { seq } of DELIVERIES.values(store)) waiting.push(seq)
  expect(waiting).toEqual([1, 2])
})
