import { describe, expect, it } from 'vitest'
import { BYZANTINE_COORDINATORS, HONEST, HONEST_COORDINATOR } from '../world/behaviours.ts'
import { runScenario } from '../world/run-seed.ts'
import { NO_FAULTS, type PlannedJob, type Scenario } from '../world/scenario.ts'

const WORKERS = 3
const SEEDS = 20

function job(coordinator: string, chunks: number): PlannedJob {
  return {
    at: 0,
    coordinator,
    chunks,
    replicas: undefined,
    // only a sampled job has draws to rig
    confidence: 99,
    budget: 10n ** 11n,
    jobTimeoutS: 0,
    allowPartial: false,
    estimateS: 0.1,
    app: { taskMs: 100, files: 1, fileBytes: 100, inputBytes: 100, distinct: chunks, broken: new Set() }
  }
}

/** Honest workers shared by an honest and a Byzantine coordinator. */
function byzantineScenario(name: string, sawDraws: Set<string>): Scenario {
  const found = BYZANTINE_COORDINATORS.find(one => one.name === name)
  if (found === undefined) throw new Error(`there is no coordinator ${name}`)
  const behaviour: typeof found = {
    ...found,
    outgoing: (coordinator, worker, message) => {
      if (message.draw !== undefined) sawDraws.add(worker)
      return found.outgoing?.(coordinator, worker, message) ?? [message]
    }
  }
  return {
    faultsForMs: 15_000,
    tickMs: 250,
    troubles: NO_FAULTS,
    jobs: [job('c1', 90), { ...job('z1', 90), at: 100 }],
    coordinators: [
      { name: 'c1', behaviour: HONEST_COORDINATOR, runsReference: true, trusted: [] },
      { name: 'z1', behaviour, runsReference: true, trusted: [] }
    ],
    workers: Array.from({ length: WORKERS }, (_, i) => ({
      name: `w${i + 1}`,
      slots: 2,
      speed: 1,
      operator: '',
      behaviour: HONEST
    }))
  }
}

/** Its evidence is indistinguishable from a nondeterministic app's. The credit limit bounds the loss. */
const LOOKS_HONEST = 'slanderer'

describe('honest workers', () => {
  it.each(BYZANTINE_COORDINATORS.flatMap(({ name }) => (name === LOOKS_HONEST ? [] : [[name]])))(
    'eventually refuse a %s and keep working for an honest coordinator',
    async name => {
      let refusals = 0
      for (let seed = 1; seed <= SEEDS; seed++) {
        const sawDraws = new Set<string>()
        const {
          violation,
          stats: { counts }
        } = await runScenario(seed, () => byzantineScenario(name, sawDraws))
        expect(violation, `seed ${seed}`).toBeUndefined()
        // a worker that is proven only at the job's end gets no draw
        const wronged = name === 'rigger' ? sawDraws.size : WORKERS
        expect(counts.get(`honest worker refuses ${name}`) ?? 0, `seed ${seed}`).toBe(wronged)
        refusals += wronged
        expect(counts.get('job COMPLETED')).toBe(1)
        expect([...counts.keys()].filter(what => what.startsWith('strike'))).toEqual([])
      }
      expect(refusals).toBeGreaterThan(SEEDS)
    },
    SEEDS * 60_000
  )
})
