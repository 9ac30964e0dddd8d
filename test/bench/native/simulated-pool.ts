import { finishCoordinatorTurn, handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { CoordinatorState } from '../../../src/coordinator/state.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { simulatedJob } from '../../simulation/jobs.ts'
import { addPool } from '../../simulation/large-pool.ts'
import { SimulatedNetwork } from '../../simulation/network.ts'
import { atMost, type Line } from './lines.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const TASK_MS = 1000
const FEW = 10
/** Untrusted pools are capped by the connection limit. Their range of leases spans a whole cycle of audit batches. */
const POOLS = [
  { kind: 'own', many: 10_000, leases: [20_000, 40_000] },
  { kind: 'untrusted', many: 300, leases: [3000, 12_000] }
] as const

interface Recorded {
  readonly at: number
  readonly event: CoordinatorEvent
}

class RecordingNetwork extends SimulatedNetwork {
  readonly recorded: Recorded[] = []

  override onCoordinator(event: CoordinatorEvent): void {
    // the coordinator updates a submitted record in place
    this.recorded.push({ at: this.now, event: event.kind === 'submit' ? structuredClone(event) : event })
    super.onCoordinator(event)
  }
}

/** Compares the core's cost with few and with many simulated workers, at one event per turn. */
export function simulatedPools(): readonly Line[] {
  return POOLS.map(({ kind, many, leases }) => {
    const fewMs = msPerLease(kind, FEW, [1500, 4500])
    const manyMs = msPerLease(kind, many, leases)
    const what = `core CPU per lease, ${many.toLocaleString('en')} simulated ${kind} workers relative to ${FEW}`
    const ratio = manyMs / fewMs
    return atMost(2, '', what, ratio, `${manyMs.toFixed(2)} ms to ${fewMs.toFixed(2)} ms: ${ratio.toFixed(2)}`)
  })
}

/** Simulates a job, then replays the coordinator's events alone, so that the workers' CPU time is not counted. */
function msPerLease(kind: 'own' | 'untrusted', workers: number, [from, to]: readonly [number, number]): number {
  const { events, reputations, leases } = simulate(kind, workers, to)
  const state = new SimulatedNetwork(1).coordinator
  for (const [peer, reputation] of reputations) state.reputations.set(peer, reputation)
  let next = 0
  while (leasesOf(state) < from) replay(state, events[next++] as Recorded)
  const [before, start] = [leasesOf(state), process.cpuUsage()]
  while (next < events.length) replay(state, events[next++] as Recorded)
  const { user, system } = process.cpuUsage(start)
  if (leasesOf(state) !== leases) throw new Error('the replay diverged from the simulation')
  return (user + system) / 1000 / (leases - before)
}

function simulate(kind: 'own' | 'untrusted', workers: number, leases: number) {
  const net = new RecordingNetwork(1, { unchecked: true })
  addPool(net, workers, kind, TASK_MS)
  const reputations = new Map(net.coordinator.reputations)
  net.submit(simulatedJob(ID, { replicas: undefined, estimate: TASK_MS / 1000 }, 10n ** 12n), 2 * leases)
  net.run(3_600_000, ({ record }) => record.executions >= leases)
  if (leasesOf(net.coordinator) < leases) throw new Error('the job stalled')
  return { events: net.recorded, reputations, leases: leasesOf(net.coordinator) }
}

function replay(state: CoordinatorState, { at, event }: Recorded): void {
  const turn = new Turn(state, at)
  handleCoordinatorEvent(turn, event)
  finishCoordinatorTurn(turn)
  turn.writes()
}

function leasesOf({ jobs }: CoordinatorState): number {
  return jobs.get(ID)?.record.executions ?? 0
}
