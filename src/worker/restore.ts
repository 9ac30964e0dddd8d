import { EARNINGS, loadRecords } from '../billing/worker/coordinator-records.ts'
import { DAYS } from '../billing/worker/credit.ts'
import { NightshiftError } from '../model/errors.ts'
import type { Signer, Store } from '../model/services.ts'
import { ATTEMPTS } from './attempts.ts'
import { OWNER_COMMAND } from './availability.ts'
import { LAST_OFFER_SEQ } from './bidding.ts'
import { freshWorker, type Offered, type WorkerConfig, type WorkerState } from './state.ts'

/** Reads a worker's state back: the results it is bound to, its earnings, and what it remembers of coordinators. */
export async function loadWorker(
  store: Store,
  signer: Signer,
  config: WorkerConfig,
  offered: Offered
): Promise<WorkerState> {
  const fresh = freshWorker(signer, config, offered)
  const records = await loadRecords(signer.self, signer, store)
  const stranger = [...records.values()]
    .flatMap(({ channel }) => channel.kept)
    .find(({ receipt }) => receipt.payee !== signer.self)
  // coordinators do not know the new identity, so this worker would think that they lost their ledgers
  if (stranger !== undefined)
    throw new NightshiftError(
      'NS_E_CONFIG',
      `the receipts in this data folder are those of ${stranger.receipt.payee}, ` +
        `and its identity.key makes this node ${signer.self}`,
      { remedy: 'put the identity.key back that belongs to them; without it choose another --data for the new node' }
    )
  // the coordinator may have lost its acknowledgement as well, and may be about to fetch what it was shown
  for await (const [key, attempt] of ATTEMPTS.entries(store))
    fresh.attempts.set(key, { ...attempt, acknowledged: false, shown: 0 })
  for await (const [coordinator, earned] of EARNINGS.entries(store)) fresh.earnings.set(coordinator, earned)
  for await (const [date, earned] of DAYS.entries(store)) fresh.days.set(date, earned)
  const command = await OWNER_COMMAND.get(store)
  if (command !== undefined) fresh.owner.command = command
  return { ...fresh, records, offerSeq: (await LAST_OFFER_SEQ.get(store)) ?? 0 }
}
