import { EARNINGS, loadRecords } from './billing/coordinator-records.ts'
import { DAYS } from './billing/credit.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Signer, Store } from '../model/services.ts'
import { ATTEMPTS, CHECKPOINTED_TASKS } from './attempts.ts'
import { OWNER_COMMAND } from './availability.ts'
import { LAST_OFFER_SEQ } from './bidding.ts'
import { initialWorkerState, type Offered, type WorkerConfig, type WorkerState } from './state.ts'
import { parkedAtStart } from './checkpoints.ts'

/** Restores a worker's committed results, checkpointed tasks, earnings and coordinator records. */
export async function loadWorker(
  store: Store,
  signer: Signer,
  config: WorkerConfig,
  offered: Offered
): Promise<WorkerState> {
  const fresh = initialWorkerState(signer, config, offered)
  const records = await loadRecords(signer.self, signer, store)
  const foreign = [...records.values()]
    .flatMap(({ channel }) => channel.kept)
    .find(({ receipt }) => receipt.payee !== signer.self)
  // coordinators do not know the new identity, so they would appear to have lost their ledgers
  if (foreign !== undefined)
    throw new NightshiftError(
      'NS_E_CONFIG',
      `the receipts in this data directory belong to ${foreign.receipt.payee}, ` +
        `and its identity.key makes this node ${signer.self}`,
      { remedy: 'restore the matching identity.key, or choose another --data for the new node' }
    )
  // assume that the acknowledgement was lost, and that the result was revealed and is about to be fetched
  for await (const [key, attempt] of ATTEMPTS.entries(store))
    fresh.attempts.set(key, { ...attempt, acknowledged: false, shown: 0 })
  for await (const [key, task] of CHECKPOINTED_TASKS.entries(store)) fresh.attempts.set(key, parkedAtStart(task))
  for await (const [coordinator, earned] of EARNINGS.entries(store)) fresh.earnings.set(coordinator, earned)
  for await (const [date, earned] of DAYS.entries(store)) fresh.days.set(date, earned)
  const command = await OWNER_COMMAND.get(store)
  if (command !== undefined) fresh.owner.command = command
  return { ...fresh, records, offerSeq: (await LAST_OFFER_SEQ.get(store)) ?? 0 }
}
