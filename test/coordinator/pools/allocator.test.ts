import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { newAllocatorState, PoolAllocator, type QueueEntry } from '../../../src/coordinator/pools/allocator.ts'

const SETTINGS = { maxWorkers: 10, idleTimeoutMs: 300_000 }

/** An allocator and a model of the queue, in simulated seconds. */
class Simulation {
  now = 0
  wanted = 0
  controller: 'up' | 'down' | 'rejecting' | 'losing-responses' = 'up'
  nodes: 'full' | 'working' | 'crashing' | 'hanging' | 'never-finishing' = 'full'
  crashesInSubmit = false
  isDeleted = false
  allocator = new PoolAllocator(SETTINGS, newAllocatorState(), 0)
  readonly queue = new Map<string, QueueEntry['phase']>()
  readonly submissions: number[] = []
  readonly polls: number[] = []
  #saved = JSON.stringify(this.allocator.state)

  run(seconds: number, change: Partial<Pick<Simulation, 'wanted' | 'controller' | 'nodes' | 'crashesInSubmit'>> = {}) {
    Object.assign(this, change)
    for (let i = 0; i < seconds && !this.isDeleted; i++) this.#step((this.now += 1000))
    return this
  }

  restart(): void {
    this.allocator = new PoolAllocator(SETTINGS, JSON.parse(this.#saved) as PoolAllocator['state'], this.now)
  }

  #step(now: number): void {
    const { allocator, queue, nodes } = this
    if (nodes === 'crashing') queue.clear()
    if (nodes !== 'full') for (const id of queue.keys()) queue.set(id, 'running')
    const worker = { isBusy: this.wanted > 0, hasWorked: nodes !== 'never-finishing', size: { cores: 1 } }
    const connected = [...queue].filter(([, phase]) => phase === 'running' && nodes !== 'hanging')
    allocator.observe(this.wanted, new Map(connected.map(([id]) => [id, worker])), now)
    const action = allocator.next(now)
    this.#saved = JSON.stringify(allocator.state)
    if (action?.kind === 'submit') this.#submit(now)
    else if (action?.kind === 'poll') this.#poll(now)
    else if (action?.kind === 'delete-pool') this.isDeleted = true
    else if (this.controller === 'down') return
    else if (action?.kind === 'cancel-all') queue.clear()
    else if (action?.kind === 'cancel')
      for (const id of action.ids) if (!action.onlyIfQueued || queue.get(id) === 'queued') queue.delete(id)
    if (queue.size > SETTINGS.maxWorkers) throw new Error('too many allocations')
  }

  #submit(now: number): void {
    const id = String(this.submissions.push(now))
    if (this.controller === 'rejecting') return this.allocator.submissionRejected('invalid account', now)
    if (this.controller !== 'down') this.queue.set(id, 'queued')
    if (this.crashesInSubmit) this.restart()
    else if (this.controller === 'up') this.allocator.submitted(id, now)
    else this.allocator.submissionInDoubt('timed out', now)
  }

  #poll(now: number): void {
    this.polls.push(now)
    if (this.controller === 'down') return this.allocator.pollFailed('no answer', now)
    const entries = [...this.queue].map(([id, phase]) => ({ id, phase, detail: '' }))
    const failure = this.allocator.polled(entries, now)
    if (failure !== undefined) this.allocator.allocationFailed(failure.cause, now)
  }
}

it('probes with one allocation, keeps a small backlog, and grows to the maximum', () => {
  const pool = new Simulation()
  expect(pool.run(60, { wanted: 500 }).queue.size).toBe(1)
  expect(pool.run(1, { nodes: 'working' }).run(60, { nodes: 'full' }).queue.size).toBe(5)
  expect(pool.run(60, { nodes: 'working' }).queue.size).toBe(10)
})

it('ignores a brief demand, and leaves Slurm alone without allocations', () => {
  const pool = new Simulation().run(2, { wanted: 5 }).run(3600, { wanted: 0 })
  expect([pool.submissions.length, pool.polls.length]).toEqual([0, 1])
})

it('polls about once a minute during a long wait', () => {
  expect(new Simulation().run(3600, { wanted: 5 }).polls.length).toBeLessThan(70)
})

it('keeps a queued allocation between two jobs, and then cancels it', () => {
  const pool = new Simulation().run(10, { wanted: 1 })
  expect(pool.run(20, { wanted: 0 }).queue.size).toBe(1)
  expect(pool.run(30).queue.size).toBe(0)
  expect(pool.allocator.state).toEqual(newAllocatorState())
})

it('backs off after rejections, stays paused across a restart, and resumes', () => {
  const pool = new Simulation().run(600, { wanted: 3, controller: 'rejecting' })
  pool.restart()
  expect(pool.run(600, { controller: 'up' }).submissions).toEqual([3000, 5000, 9000, 17_000, 33_000])
  expect(pool.allocator.state).toMatchObject({ status: 'paused', lastError: 'invalid account' })
  pool.allocator.resume()
  expect(pool.run(20, { nodes: 'working' }).queue.size).toBe(3)
})

it.each(['down', 'rejecting'] as const)('does not pause a working pool while the controller is %s', controller => {
  const pool = new Simulation().run(20, { wanted: 2, nodes: 'working' }).run(3600, { wanted: 5, controller })
  expect(pool.submissions.length).toBeLessThan(25)
  expect(pool.run(400, { controller: 'up' }).queue.size).toBe(5)
})

it.each(['crashing', 'hanging'] as const)('pauses after three allocations with %s workers', nodes => {
  const pool = new Simulation().run(7200, { wanted: 8, nodes })
  expect([pool.allocator.state.status, pool.submissions.length, pool.queue.size]).toEqual(['paused', 3, 0])
})

it.each([
  ['never-finishing', 'paused'],
  ['working', 'active']
] as const)('after time limits end %s workers, the pool is %s', (nodes, status) => {
  const pool = new Simulation()
  for (let i = 0; i < 6; i++) pool.run(300, { wanted: 1, nodes }).queue.clear()
  expect(pool.allocator.state.status).toBe(status)
})

it('does not replace workers that are reconnecting after a restart', () => {
  const pool = new Simulation().run(60, { wanted: 3, nodes: 'working' })
  pool.restart()
  expect(pool.run(30, { nodes: 'hanging' }).run(60, { nodes: 'working' }).submissions).toHaveLength(3)
})

it('adopts a job whose id a crash lost', () => {
  const pool = new Simulation().run(600, { wanted: 1, crashesInSubmit: true })
  expect(pool.allocator.state.allocations).toMatchObject([{ id: '1' }])
  expect(pool.submissions).toHaveLength(1)
})

it('cancels a timed-out submission that reaches the queue after the pool was removed', () => {
  const pool = new Simulation().run(1).run(3, { wanted: 1, controller: 'down' })
  pool.allocator.remove(pool.now)
  pool.run(30, { controller: 'up' }).queue.set('1', 'queued')
  expect([pool.run(300).isDeleted, pool.queue.size]).toEqual([true, 0])
})

it('stays within the maximum and leaks nothing under any sequence of faults', async () => {
  const phase = fc.record({
    seconds: fc.integer({ min: 1, max: 40 }),
    restarts: fc.boolean(),
    wanted: fc.nat(20),
    crashesInSubmit: fc.boolean(),
    controller: fc.constantFrom('up', 'up', 'down', 'rejecting', 'losing-responses'),
    nodes: fc.constantFrom('full', 'working', 'working', 'crashing', 'hanging')
  })
  const property = fc.property(fc.array(phase), phases => {
    const pool = new Simulation()
    for (const { seconds, restarts, ...change } of phases) {
      pool.run(seconds, change)
      if (restarts) pool.restart()
    }
    pool.allocator.remove(pool.now)
    pool.run(20).run(300, { controller: 'up' })
    expect([pool.isDeleted, pool.queue.size]).toEqual([true, 0])
  })
  await fc.assert(property, { numRuns: 150 })
})
