import { describe, expect, it } from 'vitest'
import { FULL } from '../../support/full.ts'
import {
  ATTACKERS,
  BYZANTINE_COORDINATOR,
  HONEST,
  HONEST_COORDINATOR,
  type WorkerBehaviour
} from '../world/behaviours.ts'
import { NO_MESSAGE_FAULTS } from '../world/network.ts'
import { runScenario } from '../world/run-seed.ts'
import { NO_FAULTS, type PlannedJob, type Scenario } from '../world/scenario.ts'

const SEEDS = FULL ? 10 : 2

function attacker(name: string): WorkerBehaviour {
  const found = ATTACKERS.find(behaviour => behaviour.name === name)
  if (found === undefined) throw new Error(`there is no attacker ${name}`)
  return found
}

const job: PlannedJob = {
  at: 0,
  coordinator: 'c1',
  chunks: 6,
  replicas: 2,
  budget: 10n ** 11n,
  jobTimeoutS: 0,
  allowPartial: false,
  estimateS: 0.1,
  app: { taskMs: 100, files: 1, fileBytes: 100, inputBytes: 100, distinct: 6, broken: new Set() }
}

function scenario(workers: readonly WorkerBehaviour[], change: Partial<Scenario>): Scenario {
  return {
    faultsForMs: 15_000,
    tickMs: 250,
    jobs: [job],
    troubles: NO_FAULTS,
    coordinators: [{ name: 'c1', behaviour: HONEST_COORDINATOR, runsReference: false, trusted: [] }],
    workers: workers.map((behaviour, i) => ({
      name: `w${i + 1}-${behaviour.name}`,
      slots: 1,
      speed: 1,
      operator: '',
      behaviour
    })),
    ...change
  }
}

async function expectInvariantsHold(planned: Scenario): Promise<ReadonlyMap<string, number>> {
  const counts = new Map<string, number>()
  for (let seed = 1; seed <= SEEDS; seed++) {
    const { violation, stats } = await runScenario(seed, () => planned)
    expect(violation, `seed ${seed}`).toBeUndefined()
    for (const [what, times] of stats.counts) counts.set(what, (counts.get(what) ?? 0) + times)
  }
  return counts
}

describe('regressions from randomized simulation', () => {
  it('re-evaluates a voted dispute when the malicious workers are banned', async () => {
    const attackers = [attacker('liar'), attacker('liar'), attacker('liar')]
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST, HONEST, ...attackers], { jobs: [{ ...job, replicas: 3 }] })
    )
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
  })

  it('runs and pays a duplicated lease once', async () => {
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST], { troubles: { ...NO_FAULTS, weather: { ...NO_MESSAGE_FAULTS, duplicate: 0.5 } } })
    )
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
  })

  it('forged verdicts do not inflate the earnings of a worker', async () => {
    const coordinators = [
      { name: 'c1', behaviour: HONEST_COORDINATOR, runsReference: true, trusted: [] },
      { name: 'z1', behaviour: BYZANTINE_COORDINATOR, runsReference: true, trusted: [] }
    ]
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST], { coordinators, jobs: [job, { ...job, coordinator: 'z1' }] })
    )
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
  })

  it('a task that never finishes does not block its chunk', async () => {
    const hoarders = [attacker('hoarder'), attacker('hoarder'), attacker('hoarder')]
    const counts = await expectInvariantsHold(scenario([HONEST, HONEST, ...hoarders], {}))
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
  })

  it('lost messages and coordinator pauses cause no strikes', async () => {
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST, HONEST], {
        jobs: [{ ...job, chunks: 20 }],
        troubles: { ...NO_FAULTS, weather: { ...NO_MESSAGE_FAULTS, drop: 0.02 }, pauses: 3 }
      })
    )
    expect([...counts.keys()].filter(what => what.startsWith('strike'))).toEqual([])
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
  })

  it('workers tolerate lost or duplicated handshake messages', async () => {
    const weather = { ...NO_MESSAGE_FAULTS, drop: 0.1, duplicate: 0.3, reorder: 0.2 }
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST, HONEST], { troubles: { ...NO_FAULTS, weather, crashes: 6 } })
    )
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
    expect([...counts.keys()].filter(what => what.startsWith('honest worker refuses'))).toEqual([])
  })

  it('stalls with TOO_FEW_WORKERS when hoarders prevent verification', async () => {
    const hoarders = [attacker('hoarder'), attacker('hoarder'), attacker('hoarder')]
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST, ...hoarders], { jobs: [{ ...job, chunks: 3, replicas: undefined }] })
    )
    expect(counts.get('job STALLED TOO_FEW_WORKERS')).toBe(SEEDS)
  })

  it.each(['informed-coalition', 'lying-auditor'])('reference runs detect every %s', async name => {
    const coordinators = [{ name: 'c1', behaviour: HONEST_COORDINATOR, runsReference: true, trusted: [] }]
    const counts = await expectInvariantsHold(
      scenario([HONEST, HONEST, HONEST, attacker(name), attacker(name)], {
        coordinators,
        jobs: [{ ...job, chunks: 20, replicas: undefined }]
      })
    )
    expect(counts.get('job COMPLETED')).toBe(SEEDS)
    expect(counts.get('strike WRONG_RESULT of attackers')).toBeGreaterThan(0)
    // Two colluders of five exceed the threat model.
    if (name === 'lying-auditor') expect(counts.get('wrong chunks accepted')).toBe(0)
  })
})
