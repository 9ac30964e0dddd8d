import type { CoordinatorEvent } from '../../coordinator/events.ts'
import type { CoordinatorExtension } from '../../coordinator/extension.ts'
import { channelOf, ledgerIsBehind } from '../../coordinator/billing/receipts.ts'
import { viewWorkerAccounts } from '../../coordinator/reports/views.ts'
import type { CoordinatorState } from '../../coordinator/state.ts'
import type { Turn } from '../../coordinator/turn.ts'
import { formatByc } from '../../model/bytechip.ts'
import { errorMessage } from '../../model/errors.ts'
import type { Store } from '../../model/services.ts'
import type { Resume } from '../../protocol/control.ts'
import { type Books, loadBooks, offsetsOf, sum, totalOf } from './books.ts'
import { claimOf, encodeNetting, isAgreed, isValidOwnership, openNetting, type SignedNetting } from './documents.ts'
import { apply } from './netting.ts'

export const loadBank = async (state: CoordinatorState, store: Store): Promise<Bank> =>
  new Bank(state, await loadBooks(store))

/** Keeps a coordinator's bank and netting records in sync with its workers. */
export class Bank implements CoordinatorExtension {
  readonly books: Books
  readonly #state: CoordinatorState
  /** Agreements that this coordinator signed and then lost with its disk, by the worker that presented each. */
  readonly #recovered = new Map<string, SignedNetting>()

  constructor(state: CoordinatorState, books: Books) {
    this.#state = state
    this.books = books
  }

  afterEvent(turn: Turn, event: CoordinatorEvent): void {
    if (event.kind === 'peer-down') this.#persistOwnership(turn, event.peer)
    if (event.kind === 'message' && event.message.resume !== undefined)
      this.#onResume(turn, event.peer, event.message.resume)
    // The operator adopts the receipts first, as the agreements refer to them.
    if (this.#recovered.size === 0 || ledgerIsBehind(turn.state)) return
    for (const signed of this.#recovered.values()) apply(turn, this.books, signed)
    this.#recovered.clear()
  }

  #onResume(turn: Turn, worker: string, resume: Resume): void {
    const { self, signer, workers } = turn.state
    if (workers.get(worker)?.connected !== true) return
    const { ownerships, agreements } = this.books
    const ownership = resume.ownership && { worker, ...resume.ownership }
    if (ownership && ownership.owner !== ownerships.get(worker)?.owner && isValidOwnership(ownership, signer)) {
      ownerships.set(worker, ownership)
      this.#persistOwnership(turn, worker)
    }
    const shown = resume.netting && openAgreement(turn, worker, resume.netting.document)
    const theirs = claimOf(shown, self, worker)?.netted ?? 0n
    const ours = offsetsOf(this.books, worker).netted
    const latest = agreements.get(worker)
    if (shown !== undefined && theirs > ours) this.#recovered.set(worker, shown)
    if (latest !== undefined && theirs < ours) turn.send(worker, { netting: { document: encodeNetting(latest) } })
  }

  /** Stored only for workers that were paid, so that untrusted peers cannot fill the disk. */
  #persistOwnership(turn: Turn, worker: string): void {
    const { ownerships } = this.books
    const ownership = ownerships.get(worker)
    if (ownership === undefined) return
    if (turn.state.channels.has(worker)) ownerships.save(turn, worker, ownership)
    else if (turn.state.workers.get(worker)?.connected !== true) ownerships.delete(worker)
  }

  /** The response of `GET /v1/wallet/peers`. */
  report() {
    const { books } = this
    const workers = viewWorkerAccounts(this.#state).map(account => {
      const offsets = offsetsOf(books, account.worker)
      return {
        ...account,
        netted: formatByc(offsets.netted),
        redeemed: formatByc(sum(offsets.redeemed.values())),
        open: formatByc(channelOf(this.#state, account.worker).cumulative - totalOf(offsets)),
        owner: books.ownerships.get(account.worker)?.owner
      }
    })
    const nettings = [...books.chains].map(([coordinator, { seq, netted, open, last }]) => ({
      coordinator,
      seq,
      // The totals include both directions.
      netted: formatByc(sum(netted.values()) / 2n),
      proposed: open && { seq: open.netting.seq, amount: formatByc(open.netting.amount) },
      last: last?.document
    }))
    return { workers, nettings, accused: [...books.equivocations.values()], doubleUses: [...books.doubleUses.values()] }
  }
}

function openAgreement(turn: Turn, worker: string, text: string): SignedNetting | undefined {
  // Verification checks dozens of signatures, so do it only for handshakes that passed the core's rate limit.
  if (turn.state.workers.get(worker)?.handshakeAt !== turn.now) return undefined
  try {
    const signed = openNetting(text, turn.state.signer)
    return isAgreed(signed) ? signed : undefined
  } catch (error) {
    turn.warn(errorMessage(error), { worker })
    return undefined
  }
}
