import { describe, expect, it } from 'vitest'
import { findJob } from '../../../src/coordinator/jobs.ts'
import { viewJob } from '../../../src/coordinator/reports/views.ts'
import { formatByc, parseByc } from '../../../src/model/bytechip.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import type { WorkerBehaviour } from '../simulated-worker.ts'

const [ID, NEXT] = ['j-aaaaaaaaaaaaaaaa', 'j-bbbbbbbbbbbbbbbb']
const ROUNDING = { compare: { '*.bin': { rounding: true } } }
const CONTAINER = { platform: 'docker' } as const

function ofKind(kind: string): WorkerBehaviour {
  return { taskMs: 100, slots: 1, bits: kind, numericClass: kind, ...CONTAINER }
}

/** A job that demands equal bytes has ended. The machine `odd` has differed from three others. */
function endedJob(odd = ofKind('old')) {
  const network = new SimulatedNetwork(1, { platforms: ['docker', 'host'], bits: 'new', numericClass: 'new' })
  for (const name of ['a', 'b', 'c']) network.addWorker(name, { ...ofKind('new'), network: name })
  network.addWorker('odd', { ...odd, network: 'odd' })
  const run = (id: string, manifest: Partial<Manifest>) => {
    const record = simulatedJob(id, { replicas: undefined }, 100_000_000_000n, { ...CONTAINER, ...manifest })
    network.submit(record, 30)
    network.run(600_000)
    network.quiet(10_000)
    expect(record.state).toBe('COMPLETED')
  }
  const view = () => viewJob(network.coordinator, findJob(network.coordinator, ID), network.now)
  const accept = () => {
    network.onCoordinator({ kind: 'update', jobId: ID, update: { settings: ROUNDING } })
    network.quiet(10_000)
  }
  network.quiet(1000)
  run(ID, {})
  expect(network.earned('odd')).toBe(0n)
  return { network, run, view, accept, claims: network.coordinator.claims.size }
}

describe('a machine that differs alone', () => {
  it('is paid once when the ended job gets a rule that covers it', () => {
    const { network, view, accept, claims } = endedJob()
    const before = view()
    expect(claims).toBeGreaterThan(0)
    expect(before.warnings).toContainEqual(expect.stringContaining(`job update ${ID}`))
    accept()
    const paid = network.earned('odd')
    expect(paid).toBeGreaterThan(0n)
    expect(Number(view().cost) - Number(before.cost)).toBeCloseTo(Number(formatByc(paid)), 8)
    expect([network.escrow(ID), network.coordinator.claims.size]).toEqual([0n, 0])
    expect(view().warnings).not.toContainEqual(expect.stringContaining('went unpaid'))
    expect(accept).toThrow(expect.objectContaining({ code: 'NS_E_JOB_STATE' }))
    expect(network.earned('odd')).toBe(paid)
  })

  it('keeps its claims while the job runs, and for 30 days after its end', () => {
    const { network, claims } = endedJob()
    const { record } = findJob(network.coordinator, ID)
    const claimsAfter = (days: number): number => {
      network.now += days * 86_400_000
      network.onCoordinator({ kind: 'tick' })
      return network.coordinator.claims.size
    }
    // as if the job had gone on for two months after the rejections
    record.endedAt = network.now + 60 * 86_400_000
    expect([claimsAfter(59), claimsAfter(30), claimsAfter(2)]).toEqual([claims, claims, 0])
  })

  it('is paid when a later job of the app has such a rule', () => {
    const { run, view } = endedJob()
    const before = parseByc(view().cost)
    run(NEXT, { determinism: 'fuzzy' })
    expect(parseByc(view().cost)).toBeGreaterThan(before)
  })

  it("is not paid because of another app's rule", () => {
    const { run, view } = endedJob()
    const before = view().cost
    run(NEXT, { name: 'other', determinism: 'fuzzy' })
    expect(view().cost).toBe(before)
  })

  it('is not paid for results that the rule does not cover', () => {
    const { network, accept, claims } = endedJob({ ...ofKind('invented'), lies: true })
    expect(claims).toBeGreaterThan(0)
    accept()
    expect(network.earned('odd')).toBe(0n)
  })
})
