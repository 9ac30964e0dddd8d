import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Announce } from '../../../src/protocol/control.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import {
  PRICE_SCRIPT_RATE,
  MAX_PRICE_SCRIPTS,
  MAX_PRICE_SCRIPTS_PER_HOST,
  MAX_QUEUED_PRICE_REQUESTS,
  type PriceResponse,
  PriceQueue
} from '../../../src/worker/pricing.ts'
import { type WorkerState, WorkerTurn } from '../../../src/worker/state.ts'
import { handleWorkerEvent } from '../../../src/worker/worker.ts'
import { SimulatedNetwork } from '../../simulation/network.ts'
import { announceOf } from '../bench.ts'

const SCRIPT_MS = 1000

/** Starts every query that may run now and returns their coordinators. */
function startReady(queue: PriceQueue): string[] {
  const all: string[] = []
  for (let next = queue.next(); next !== undefined; next = queue.next()) {
    queue.markRunning(next)
    all.push(next.coordinator)
  }
  return all
}

describe('PriceQueue', () => {
  it('reserves a slot for the next coordinator, then shares fairly', () => {
    const queue = new PriceQueue()
    const wait = (coordinator: string, jobId: string): boolean =>
      queue.enqueue({ coordinator, charged: coordinator, announce: announceOf(jobId), since: 0 })
    for (let i = 0; i < 100; i++) wait('greedy', `j${i}`)
    expect(startReady(queue)).toEqual(['greedy', 'greedy', 'greedy'])
    for (const coordinator of ['a', 'b', 'c']) wait(coordinator, 'j')
    expect(startReady(queue)).toEqual(['a'])
    const order = Array.from({ length: 3 }, (_, i) => {
      queue.markDone(`greedy/j${i}/1`)
      return startReady(queue)
    }).flat()
    expect(order, 'whoever holds none comes before whoever holds some').toEqual(['b', 'c', 'greedy'])
  })

  it('gives a host no extra slots for extra keys (Sybil attack)', () => {
    const queue = new PriceQueue()
    for (const [coordinator, charged] of [
      ...Array.from({ length: 9 }, (_, i) => [`c${i}`, 'host']),
      ['honest', 'home']
    ])
      queue.enqueue({ coordinator: coordinator ?? '', charged: charged ?? '', announce: announceOf('j'), since: 0 })
    expect(startReady(queue)).toEqual(['c0', 'honest', 'c1', 'c2'])
  })

  it('rate-limits script runs per untrusted host', () => {
    const queue = new PriceQueue()
    const askedAt = (since: number): number =>
      Array.from({ length: 1000 }).flatMap((_, round) => {
        queue.enqueue({ coordinator: `c${round}`, charged: 'host', announce: announceOf('j', round), since })
        const started = startReady(queue)
        queue.markDone(`c${round}/j/${round}`)
        return started
      }).length
    expect([askedAt(0), askedAt(1000)]).toEqual([PRICE_SCRIPT_RATE.burst, PRICE_SCRIPT_RATE.perSecond])
  })

  it('never lets one coordinator exceed its share while another waits', async () => {
    const coordinator = fc.constantFrom('a', 'b', 'c', 'd', 'e', 'f')
    const event = fc.oneof(
      fc.record({ coordinator, job: fc.nat({ max: 20 }), round: fc.nat({ max: 2 }) }),
      fc.record({ answers: fc.nat({ max: 3 }) }),
      fc.record({ leaves: coordinator })
    )
    await fc.assert(
      fc.property(fc.array(event, { maxLength: 200 }), events => {
        const queue = new PriceQueue()
        const waiting = new Set<string>()
        const held = (of: string): number =>
          [...queue.asked.values()].filter(({ coordinator: whose }) => whose === of).length
        for (const it of events) {
          if ('answers' in it) queue.markDone([...queue.asked.keys()][it.answers] ?? '')
          else if ('leaves' in it) {
            queue.leave(it.leaves)
            for (const one of waiting) if (one.startsWith(`${it.leaves}/`)) waiting.delete(one)
          } else {
            const known = queue.asked.has(`${it.coordinator}/j${it.job}/${it.round}`)
            if (
              queue.enqueue({
                coordinator: it.coordinator,
                charged: it.coordinator,
                announce: announceOf(`j${it.job}`, it.round),
                since: 0
              }) &&
              !known
            )
              waiting.add(`${it.coordinator}/j${it.job}`)
          }
          for (let next = queue.next(); next !== undefined; next = queue.next()) {
            const least = Math.min(...[...waiting].map(one => held(one.split('/')[0] ?? '')))
            expect(held(next.coordinator), 'who holds least comes first').toBe(least)
            expect(waiting.delete(`${next.coordinator}/${next.announce.jobId}`), 'what waited, and once').toBe(true)
            queue.markRunning(next)
          }
          const counts = [...new Set([...queue.asked.values()].map(({ coordinator: whose }) => whose))].map(held)
          expect(queue.asked.size).toBeLessThanOrEqual(MAX_PRICE_SCRIPTS)
          expect(Math.max(0, ...counts)).toBeLessThanOrEqual(MAX_PRICE_SCRIPTS_PER_HOST)
          expect(waiting.size > 0 && queue.asked.size === 0, 'nobody waits for nothing').toBe(false)
          for (const of of 'abcdef')
            expect([...waiting].filter(one => one.startsWith(`${of}/`)).length).toBeLessThanOrEqual(
              MAX_QUEUED_PRICE_REQUESTS
            )
        }
      })
    )
  })
})

describe('a worker whose owner has a price script', () => {
  function worker(): {
    readonly state: WorkerState
    readonly hear: (peer: string, announce: Announce, at?: number) => WorkerTurn
    readonly answer: (key: string, at?: number, answer?: PriceResponse) => WorkerTurn
    readonly now: number
  } {
    const network = new SimulatedNetwork(53)
    network.addWorker('w1', { taskMs: 100 })
    network.onWorker('w1', {
      kind: 'owner',
      news: {
        rules: rulesOf({
          profile: 'always',
          price: { strategy: 'script', script: ['/bin/price'], scriptMs: SCRIPT_MS }
        })
      }
    })
    network.quiet(500)
    const state = network.worker('w1')
    const view = state.coordinators.get('coordinator')
    if (view === undefined) throw new Error('the worker knows no coordinator')
    state.coordinators.set('other', { ...view, peer: 'other' })
    const turn = (at: number, event: Parameters<typeof handleWorkerEvent>[1]): WorkerTurn => {
      const made = new WorkerTurn(state, at)
      handleWorkerEvent(made, event)
      return made
    }
    return {
      state,
      now: network.now,
      hear: (peer, announce, at = network.now) => turn(at, { kind: 'message', peer, message: { announce } }),
      answer: (key, at = network.now, answer = { kind: 'price', price: 5n }) =>
        turn(at, { kind: 'priced', key, answer })
    }
  }
  const asked = ({ effects }: WorkerTurn): string[] =>
    effects.flatMap(effect => (effect.kind === 'price' ? [effect.question.key] : []))
  const said = ({ sends }: WorkerTurn): unknown[] =>
    sends.map(({ peer, message }) => [peer, message.bid?.price ?? message.noBid?.reason?.code])

  it('prewarms a sandbox only on the first bid for a job', () => {
    const { hear, answer } = worker()
    const expected = ({ effects }: WorkerTurn): number => effects.filter(({ kind }) => kind === 'expect-task').length
    const turns = [1, 2].flatMap(round => [hear('other', announceOf('mine')), answer(`other/mine/${round}`)])
    expect(turns.map(expected)).toEqual([0, 1, 0, 0])
  })

  it('bids promptly for one coordinator while another floods it', () => {
    const { state, hear, answer } = worker()
    for (let i = 0; i < 100; i++) hear('coordinator', announceOf(`j${i}`))
    expect(state.priceQueue.asked.size).toBe(MAX_PRICE_SCRIPTS_PER_HOST)
    expect(said(hear('coordinator', announceOf('j-more')))).toEqual([['coordinator', 'PRICE_SCRIPT_FAILED']])
    expect(asked(hear('other', announceOf('mine')))).toEqual(['other/mine/1'])
    expect(said(answer('other/mine/1'))).toEqual([['other', 5n]])
    const turn = answer('coordinator/j0/1')
    expect([said(turn), asked(turn)]).toEqual([[['coordinator', 5n]], ['coordinator/j3/1']])
  })

  it('deduplicates repeated announcements', () => {
    const { hear } = worker()
    expect(Array.from({ length: 20 }, () => asked(hear('coordinator', announceOf('j')))).flat()).toHaveLength(1)
  })

  it('skips queries that are too late or whose coordinator has disconnected', () => {
    const { state, hear, answer, now } = worker()
    for (let i = 0; i < 5; i++) hear('coordinator', announceOf(`j${i}`), now)
    hear('coordinator', announceOf('j4', 2), now + SCRIPT_MS)
    const turn = answer('coordinator/j0/1', now + SCRIPT_MS + 1)
    expect([said(turn), asked(turn)]).toEqual([
      [
        ['coordinator', 5n],
        ['coordinator', 'PRICE_SCRIPT_FAILED']
      ],
      ['coordinator/j4/2']
    ])
    hear('coordinator', announceOf('j5'))
    handleWorkerEvent(new WorkerTurn(state, now), { kind: 'peer-down', peer: 'coordinator' })
    expect(asked(answer('coordinator/j1/1'))).toEqual([])
  })
})
