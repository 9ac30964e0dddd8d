import { recordOf } from '../../../src/worker/billing/accounts.ts'
import { unfairness } from '../../../src/verification/coordinator-reputation.ts'
import { CHECKPOINTED_TASKS } from '../../../src/worker/attempts.ts'
import type { WorkerState } from '../../../src/worker/state.ts'
import { HONEST } from './behaviours.ts'
import { must } from './violation.ts'
import type { SimulatedWorker } from './worker.ts'
import type { World } from './world.ts'

/** Checks that a worker's recorded earnings exceed neither what it was granted nor what it was leased. */
export function auditWorker(world: World, worker: SimulatedWorker, state: WorkerState): void {
  for (const [peer, { amount }] of state.earnings) {
    const coordinator = world.coordinator(peer)
    const max = [...(worker.leased.get(peer)?.values() ?? [])].reduce((sum, price) => sum + price, 0n)
    must(
      amount <= max,
      'no word makes money',
      () => `${worker.name} believes in ${amount} from ${peer}, its leases come to ${max}`
    )
    if (coordinator?.behaviour.honest !== true) continue
    if (worker.shape.behaviour === HONEST) {
      const { reputation } = recordOf(state, peer)
      const blamed = coordinator.audit.wasFooled ? { ...reputation, contested: 0 } : reputation
      const why = unfairness(blamed, worker.now())
      must(why === undefined, 'no honest coordinator is refused as unfair', () => `${worker.name}: ${why?.text ?? ''}`)
    }
    const entitled = coordinator.audit.entitled.get(worker.name) ?? 0n
    must(
      amount <= entitled,
      'a worker knows what it earned',
      () => `${worker.name} believes in ${amount} from ${peer}, which granted ${entitled}`
    )
  }
  for (const [key, { checkpoint }] of state.attempts.unfinished) {
    const stored = worker.disk.peek(CHECKPOINTED_TASKS.key(key))
    const onDisk = stored === undefined ? undefined : CHECKPOINTED_TASKS.decode(stored).checkpoint.content.sha256
    must(onDisk === checkpoint?.content.sha256, "a task's checkpoint is on the disk", () => `${worker.name}: ${key}`)
  }
  for (const attempt of state.attempts.values()) {
    if ((attempt.state !== 'COMMITTED' && attempt.state !== 'REVEALED') || attempt.isUnstored === true) continue
    must(
      worker.disk.peek(`attempt/${attempt.coordinator}/${attempt.id.jobId}/${attempt.id.chunk}/${attempt.id.epoch}`) !==
        undefined,
      'what a worker is bound to is on its disk',
      () => `${worker.name}: ${attempt.id.jobId}/${attempt.id.chunk}/${attempt.id.epoch}`
    )
  }
}
