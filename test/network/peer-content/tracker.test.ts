import { createHash } from 'node:crypto'
import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { ContentTracker, SwarmMember, type TrackedDownload } from '../../../src/coordinator/peer-content/tracker.ts'
import { GRACE_TICKS } from '../../../src/util/limits/pace.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import { MIB } from '../../../src/model/units.ts'
import { rankAddresses } from '../../../src/network/peer-links.ts'
import { groupIntoPacks } from '../../../src/network/peer-content/packs.ts'

const SIZE = 100 * MIB

/** Bytes per tick. The coordinator is -1. */
type Link = (from: number, to: number, seeds: number) => number | 'fails'

/** All workers want each file at once. Returns the ticks at which they got the last one. */
function simulate(workers: number, link: Link, files = 1) {
  const tracker = new ContentTracker()
  const members = Array.from({ length: workers }, (_, i) => tracker.join(String(i)))
  const outcome = { copies: 0, failures: 0, doneAt: members.map(() => Infinity) }
  for (let file = 0; file < files; file++) {
    const running = new Map<TrackedDownload, number>()
    outcome.doneAt.fill(Infinity)
    for (const member of members) tracker.want(member, String(file), SIZE)
    for (let tick = 1; tick < 500 && outcome.doneAt.includes(Infinity); tick++) {
      for (const download of tracker.plan()) {
        running.set(download, 0)
        if (download.source === 'coordinator') outcome.copies++
      }
      for (const [download, received] of [...running]) {
        const { source, member } = download
        const bytes = link(
          source instanceof SwarmMember ? Number(source.peer) : -1,
          Number(member.peer),
          download.swarm.seeds.size
        )
        running.delete(download)
        if (bytes === 'fails') {
          outcome.failures++
          tracker.fail(download)
          continue
        }
        if (bytes > 0) tracker.progress(member, bytes)
        if (received + bytes < SIZE) running.set(download, received + bytes)
        else {
          tracker.complete(download)
          outcome.doneAt[Number(member.peer)] = tick
        }
      }
      tracker.tick()
    }
  }
  for (const member of members) tracker.leave(member)
  expect(tracker.has('0')).toBe(false)
  return outcome
}

it.each([
  [1, 1],
  [8, 3],
  [1000, 8]
])('reaches %i workers in %i rounds with one copy', (workers, rounds) => {
  const { copies, doneAt } = simulate(workers, () => SIZE)
  expect([copies, Math.max(...doneAt)]).toEqual([1, rounds])
})

it.each([0, 1000])('adds a seed when the first receives %i bytes a second', rate => {
  const { copies, doneAt } = simulate(8, (_, to) => (to === 0 ? rate : SIZE))
  expect(copies).toBe(2)
  expect(Math.max(...doneAt.slice(1))).toBeLessThan(GRACE_TICKS + 5)
})

it("stops at two seeds when the coordinator's uplink is the bottleneck", () => {
  expect(simulate(100, (from, _, seeds) => (from === -1 ? MIB / seeds : SIZE)).copies).toBe(2)
})

it('adds a third seed when the first two have slow links', () => {
  const { copies, doneAt } = simulate(8, (_, to) => (to < 2 ? 1000 : SIZE))
  expect(copies).toBe(3)
  expect(Math.max(...doneAt.slice(2))).toBeLessThan(6 * GRACE_TICKS)
})

it('frees the upload slots of frozen receivers', () => {
  const { copies, doneAt } = simulate(8, (_, to) => (to === 1 || to === 2 ? 0 : SIZE))
  expect(copies).toBe(1)
  expect(Math.max(...doneAt.slice(3))).toBeLessThan(3 * GRACE_TICKS)
})

it('does not try a bad source again for every file', () => {
  expect(simulate(8, from => (from === 0 ? 'fails' : SIZE), 20)).toMatchObject({ failures: 2, copies: 40 })
})

it('sends a worker that reaches no peer to the coordinator', () => {
  expect(simulate(8, (from, to) => (to === 7 && from >= 0 ? 'fails' : SIZE), 20).failures).toBe(3)
})

it('finds out quickly that no worker reaches another', () => {
  const link: Link = from => (from === -1 ? SIZE : 'fails')
  expect(Math.max(...simulate(1000, link).doneAt)).toBeLessThan(20)
  expect(simulate(8, link, 40).failures).toBe(simulate(8, link, 10).failures)
})

it('delivers to every worker, whichever links are broken', async () => {
  const property = fc.property(fc.array(fc.boolean(), { minLength: 64, maxLength: 64 }), broken => {
    const { doneAt } = simulate(8, (from, to) => (broken[8 * from + to] === true ? 'fails' : SIZE / 2), 3)
    expect(Math.max(...doneAt)).toBeLessThan(30)
  })
  await fc.assert(property)
})

it('replaces a seed that leaves, and forgets a failure in time', () => {
  const tracker = new ContentTracker()
  const [a, b, c] = [tracker.join('a'), tracker.join('b'), tracker.join('c')]
  const sources = () => tracker.plan().map(({ source }) => source)
  tracker.want(a, 'x', SIZE)
  const [second, third] = [tracker.want(b, 'x', SIZE), tracker.want(c, 'x', SIZE)]
  expect(sources()).toEqual(['coordinator'])
  tracker.leave(a)
  expect(sources()).toEqual(['coordinator'])
  tracker.complete(second)
  expect(sources()).toEqual([b])
  tracker.fail(third)
  expect(sources()).toEqual(['coordinator'])
  for (let ms = 0; ms < LIMITS.peerPenaltyMs; ms += 1000) tracker.tick()
  tracker.requeue(third)
  expect(sources()).toEqual([b])
})

it('forms mostly the same packs from lists that differ in one file', () => {
  const files = Array.from({ length: 3000 }, (_, i) => ({
    key: createHash('sha256').update(String(i)).digest('hex'),
    size: 10_000
  }))
  const packs = groupIntoPacks(files)
  const known = new Set(packs.map(pack => JSON.stringify(pack)))
  expect(packs.flat()).toEqual(files)
  expect(packs.length).toBeGreaterThan(10)
  expect(groupIntoPacks(files.slice(1)).filter(pack => !known.has(JSON.stringify(pack)))).toHaveLength(1)
  expect(groupIntoPacks(files.slice(0, 50))).toEqual([])
})

it("prefers the address that reaches the coordinator, and drops another host's loopback", () => {
  const addresses = ['127.0.0.1', '172.17.0.1', '192.168.1.5'].map(ip => `/ip4/${ip}/tcp/1`)
  expect(rankAddresses([...addresses, '/unix/x', '?'], '192.168.1.5', '192.168.1.6')).toEqual([
    addresses[2],
    addresses[1]
  ])
})
