import { recordOf } from '../../worker/billing/accounts.ts'
import { stored } from '../../kernel/stored.ts'
import { highest } from '../../ledger/payment-channel.ts'
import { formatByc } from '../../model/bytechip.ts'
import { errorMessage } from '../../model/errors.ts'
import type { Store } from '../../model/services.ts'
import type { CoordinatorAccount } from '../../worker/reports.ts'
import type { LoadWorkerExtension, WorkerExtension, WorkerState } from '../../worker/state.ts'
import { AGREEMENT_CODEC } from './books.ts'
import {
  claimOf,
  encodeNetting,
  isAgreed,
  type NettingDocument,
  openNetting,
  type SignedNetting,
  signOwnership
} from './documents.ts'
import { requirePeerId } from './signatures.ts'
import { CachedTable } from './table.ts'

/** By coordinator: the latest agreement that reduced its debt to this worker. */
const AGREEMENTS = stored('worker-netting').collection<SignedNetting, NettingDocument>(AGREEMENT_CODEC)

export interface BankedAccount extends CoordinatorAccount {
  readonly netted: string
  /** the highest receipt, which a bank redeems */
  readonly receipt?: { readonly body: string; readonly signature: string }
}

/**
 * A worker's part in bank and netting.
 * @param owner the coordinator that may net what this worker is owed
 */
export function payeeOf(owner?: string): LoadWorkerExtension {
  if (owner !== undefined) requirePeerId(owner)
  return async (state, store) => await loadPayee(state, store, owner)
}

export async function loadPayee(state: WorkerState, store: Store, owner?: string): Promise<WorkerExtension> {
  const { self, signer } = state
  const agreements = await CachedTable.load(store, AGREEMENTS)
  const ownership = owner === undefined ? undefined : signOwnership(owner, signer)
  const nettedBy = (payer: string, signed = agreements.get(payer)): bigint => claimOf(signed, payer, self)?.netted ?? 0n
  return {
    walletFields: { worker: self, belonging: ownership },

    resumeFields(coordinator) {
      const signed = agreements.get(coordinator)
      return { ownership, netting: signed && { document: encodeNetting(signed) } }
    },

    accountFields(coordinator): Omit<BankedAccount, keyof CoordinatorAccount> {
      const last = highest(recordOf(state, coordinator).channel)
      return {
        netted: formatByc(nettedBy(coordinator)),
        receipt: last && { body: last.body, signature: last.signature }
      }
    },

    onNetting(turn, coordinator, { document }) {
      try {
        const signed = openNetting(document, signer)
        const netted = isAgreed(signed) ? nettedBy(coordinator, signed) : 0n
        if (netted > nettedBy(coordinator) && netted <= recordOf(state, coordinator).channel.cumulative)
          agreements.save(turn, coordinator, signed)
      } catch (error) {
        turn.warn(errorMessage(error), { coordinator })
      }
    }
  }
}
