import type { Job } from '../job-state.ts'
import { OWN_WORK } from '../tables.ts'
import type { Turn } from '../turn.ts'
import { MINT, peerAccount, sumIdOf } from '../../ledger/accounts.ts'
import type { Transfer } from '../../ledger/journal-entry.ts'

// Own workers' free work is booked as one minted sum per worker rather than per chunk.

/** Sums kept in the job's record, which is rewritten in every turn. Each further worker has a record of its own. */
const MAX_INLINE_SUMS = 16

export function addOwnWork(turn: Turn, { record, ownOverflow }: Job, worker: string, price: bigint): void {
  const inline = record.ownUncounted
  record.ownWork += price
  if (worker in inline || (ownOverflow.size === 0 && Object.keys(inline).length < MAX_INLINE_SUMS)) {
    inline[worker] = (inline[worker] ?? 0n) + price
    return
  }
  const sum = (ownOverflow.get(worker) ?? 0n) + price
  ownOverflow.set(worker, sum)
  turn.write(OWN_WORK.put([record.id, worker], { worker, units: String(sum) }))
}

/** Clears the sums of these workers, by default all, and returns the transfers that book them. */
export function takeOwnWork(
  turn: Turn,
  job: Job,
  workers = [...Object.keys(job.record.ownUncounted), ...job.ownOverflow.keys()]
): readonly Transfer[] {
  const { record, ownOverflow } = job
  return workers.flatMap((worker): Transfer[] => {
    const amount = record.ownUncounted[worker] ?? ownOverflow.get(worker)
    if (amount === undefined) return []
    if (ownOverflow.delete(worker)) turn.write(OWN_WORK.delete([record.id, worker]))
    delete record.ownUncounted[worker]
    turn.saveJob(job)
    const holdId = sumIdOf(record.id, worker, turn.state.ledger.head.seq)
    const ref = { job: record.id, note: 'own machine' }
    return [
      { kind: 'hold', holdId, debit: MINT, credit: peerAccount(worker), amount, ref },
      { kind: 'post', holdId, ref }
    ]
  })
}
