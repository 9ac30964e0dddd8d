import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { JobFeed } from '../../src/api/job-feed.ts'
import type { RunningTask } from '../../src/coordinator/access/jobs.ts'
import type { User } from '../../src/service/records.ts'
import type { Service } from '../../src/service/service.ts'

const JOB = 'j-aaaaaaaaaaaaaaaa'
const USER = { id: 'ana', role: 'member' } as User

describe('the job and task feed', () => {
  let end: AbortController
  beforeEach(() => {
    end = new AbortController()
  })
  afterEach(() => {
    end.abort()
  })

  /** Opens a feed over fake jobs with these tasks and parameters. `change` signals a job update. */
  function openFeed(running: () => readonly RunningTask[], params: object = {}) {
    let change: (id: string) => void = () => undefined
    const jobs = {
      record: (id: string) => ({ user: id.startsWith('eve') ? 'eve' : id }),
      onChange: (listener: (id: string) => void) => {
        change = listener
        return () => undefined
      }
    }
    const get = (_: User, id: string) => ({ order: { id, user: USER.id, createdAt: 0, params, config: {} } })
    const feed = new JobFeed({
      coordinator: { jobs },
      jobList: { isVisible: () => true, get, hasStarted: () => true, runningTasks: running }
    } as unknown as Service)
    const messages = feed.read(USER, 'lines', end.signal)[Symbol.asyncIterator]()
    const next = async (): Promise<string> => Buffer.from((await messages.next()).value as Uint8Array).toString()
    return { next, change: (id: string) => change(id) }
  }

  const messagesIn = (text: string) =>
    text
      .trim()
      .split('\n')
      .map(line => (JSON.parse(line) as { result: { event: string; data: RunningTask } }).result)

  it('batches task events and reports each start and end once', async () => {
    let running: readonly RunningTask[] = Array.from({ length: 250 }, (_, chunk) => ({
      id: `t-${chunk}`,
      chunk,
      attempt: 1,
      worker: 'w',
      state: 'RUNNING'
    }))
    const { next, change } = openFeed(() => running)
    const received: string[] = []
    const readUntil = async (count: number): Promise<void> => {
      while (received.length < count) {
        const text = next()
        change(JOB)
        const tasks = messagesIn(await text).filter(({ event }) => event === 'task')
        expect(tasks.length).toBeLessThanOrEqual(100)
        received.push(...tasks.map(({ data }) => `${data.id} ${data.state}`))
      }
    }
    await readUntil(250)
    expect(new Set(received)).toEqual(new Set(running.map(({ id }) => `${id} RUNNING`)))
    expect(received).toHaveLength(250)

    running = running.slice(0, 10)
    await readUntil(490)
    expect(received.slice(250).every(text => text.endsWith('ENDED'))).toBe(true)
    expect(new Set(received).size).toBe(490)
  })

  it('splits large updates to bound the memory of a slow reader', async () => {
    const ids = Array.from({ length: 100 }, (_, i) => `j-${i}`)
    const { next, change } = openFeed(() => [], { text: 'a'.repeat(10_000) })
    let text = next()
    for (const id of ids) change(id)
    const received: string[] = []
    while (received.length < ids.length) {
      expect((await text).length).toBeLessThan(100_000)
      received.push(...messagesIn(await text).map(({ data }) => data.id))
      if (received.length < ids.length) text = next()
    }
    expect(received).toEqual(ids)
  })

  it('limits the jobs per user in one round', async () => {
    const ids = [...Array.from({ length: 150 }, (_, i) => `eve-${i}`), 'ana-0']
    const { next, change } = openFeed(() => [], { text: 'a'.repeat(15_000) })
    const first = next()
    for (const id of ids) change(id)
    const received = messagesIn(await first).map(({ data }) => data.id)
    while (received.length < ids.length) received.push(...messagesIn(await next()).map(({ data }) => data.id))
    expect(received.indexOf('ana-0')).toBeLessThan(80)
    expect(received.toSorted()).toEqual(ids.toSorted())
  })

  it('disconnects a stalled reader whose backlog keeps growing', async () => {
    const running = vi.fn(() => [])
    const { next, change } = openFeed(running, { text: 'a'.repeat(15_000) })
    const first = next()
    change(JOB)
    await first
    for (const round of [1, 2, 3]) {
      for (let i = 0; i < 600; i++) change(`j-${round}-${i}`)
      await vi.waitFor(() => expect(running).toHaveBeenCalledTimes(1 + 600 * round))
    }
    await expect(next()).rejects.toMatchObject({ code: 'NS_E_ABORTED' })
  })
})
