import { expect, it, onTestFinished } from 'vitest'
import { LiveFeed } from '../../src/api/live-feed.ts'
import { CoordinatorAccess } from '../../src/coordinator/access/coordinator-access.ts'
import type { User } from '../../src/service/records.ts'
import type { Service } from '../../src/service/service.ts'
import { Bench } from '../coordinator/support.ts'

/** A coordinator and an abort controller for its subscribers, both cleaned up after the test. */
async function benchOfTest(): Promise<{ readonly bench: Bench; readonly end: AbortController }> {
  const bench = await Bench.open()
  const end = new AbortController()
  onTestFinished(async () => {
    end.abort()
    await bench.close()
  })
  return { bench, end }
}

/** A fake `onChange` and its trigger. */
function changes(): Pick<Service['jobList'], 'onChange'> & { readonly change: (id: string) => void } {
  let notify: (id: string) => void = () => undefined
  return {
    onChange: listener => {
      notify = listener
      return () => undefined
    },
    change: id => notify(id)
  }
}

it('updates a subscriber while the job of another one is removed', async () => {
  const { bench, end } = await benchOfTest()
  const [kept, removed] = ['j-aaaaaaaaaaaaaaaa', 'j-bbbbbbbbbbbbbbbb']
  for (const id of [kept, removed]) await bench.job(id, 'FAILED')
  // Every chunk query waits for a flush.
  Object.assign(bench.io, {
    flushed: async () => {
      bench.io.state.jobs.delete(removed)
    }
  })
  const coordinator = new CoordinatorAccess(bench.io)
  const jobList = { onChange: () => () => undefined, isVisible: () => false, hasStarted: () => true }
  const feed = new LiveFeed({ coordinator, jobList } as unknown as Service)
  const user = { id: 'ana', role: 'member' } as User
  const open = (job?: string) => feed.read(user, job, end.signal)[Symbol.asyncIterator]()
  // Subscribers that join during this read share the next round.
  await open().next()
  const [first, second] = [open(kept), open(removed)]
  const [news, failure] = await Promise.allSettled([first.next(), second.next()])
  expect(news).toMatchObject({ status: 'fulfilled', value: { done: false } })
  expect(failure).toMatchObject({ status: 'rejected', reason: { code: 'NS_E_JOB_UNKNOWN' } })
})

it('shares event buffers between subscribers of different jobs', async () => {
  const { bench, end } = await benchOfTest()
  const [changing, ...opened] = ['c', 'a', 'b'].map(letter => `j-${letter.repeat(16)}`) as [string, string, string]
  for (const id of [changing, ...opened]) await bench.job(id, 'FAILED')
  const coordinator = new CoordinatorAccess(bench.io)
  const { onChange, change } = changes()
  const jobList = {
    onChange,
    isVisible: () => true,
    hasStarted: () => true,
    get: (_: User, id: string) => ({ order: { id, createdAt: 0 }, job: coordinator.jobs.get(id) })
  }
  const feed = new LiveFeed({ coordinator, jobList } as unknown as Service)
  const pages = opened.map(id => feed.read({ id: 'ana' } as User, id, end.signal)[Symbol.asyncIterator]())
  await Promise.all(pages.map(async page => await page.next()))
  change(changing)
  const received = pages.map(async page => {
    for (;;) {
      const { value } = (await page.next()) as { value: Buffer }
      if (value.includes(changing)) return value
    }
  })
  const [first, second] = await Promise.all(received)
  expect(first).toBe(second)
})

it('does not leak chunks to the subscriber of a deleted draft whose id is reused', async () => {
  const { bench, end } = await benchOfTest()
  const id = 'j-aaaaaaaaaaaaaaaa'
  await bench.job(id, 'FAILED')
  const jobList = { onChange: () => () => undefined, isVisible: () => false, hasStarted: () => true }
  const feed = new LiveFeed({ coordinator: new CoordinatorAccess(bench.io), jobList } as unknown as Service)
  const page = feed.read({ id: 'eve' } as User, id, end.signal)[Symbol.asyncIterator]()
  // Machines come last in a round.
  expect(String((await page.next()).value)).toMatch(/^event: machines/)
})

it('limits the jobs per user in one round, since stalled subscribers retain rounds', async () => {
  const end = new AbortController()
  onTestFinished(() => end.abort())
  const ids = [...Array.from({ length: 60 }, (_, i) => `eve-${i}`), 'ana-0']
  const { onChange, change } = changes()
  const jobList = {
    onChange,
    isVisible: () => true,
    hasStarted: () => true,
    get: (_: User, id: string) => ({ order: { id, createdAt: 0, description: '\0'.repeat(4096) } })
  }
  const jobs = { has: (id: string) => ids.includes(id), record: (id: string) => ({ user: id.slice(0, 3) }) }
  const feed = new LiveFeed({ coordinator: { jobs, workers: () => [] }, jobList } as unknown as Service)
  const page = feed.read({ id: 'local' } as User, undefined, end.signal)[Symbol.asyncIterator]()
  await page.next()
  for (const id of ids) change(id)
  const received: string[] = []
  while (received.length < ids.length)
    received.push(...(String((await page.next()).value).match(/(eve|ana)-\d+/g) ?? []))
  expect(received.indexOf('ana-0')).toBeLessThan(30)
  expect(received.toSorted()).toEqual(ids.toSorted())
})
