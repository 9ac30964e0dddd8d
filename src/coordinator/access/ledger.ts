import { available, balance, checkBalances, peerAccount, userAccount } from '../../ledger/accounts.ts'
import type { Checkpoint } from '../../ledger/checkpoint.ts'
import type { Entry } from '../../ledger/journal-entry.ts'
import { balancesLine, journalLines, newestEntries } from '../../ledger/journal-lines.ts'
import { entryTexts, ledgerAt } from '../../ledger/stored-ledger.ts'
import { formatByc, parseByc } from '../../model/bytechip.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import type { CoordinatorIo } from '../io/coordinator-io.ts'
import { userFunds } from '../billing/funds.ts'
import { spendingOf } from '../billing/monthly-limit.ts'
import { viewWorkerAccounts } from '../reports/views.ts'
import type { Turn } from '../turn.ts'

/** Journal entries searched for the transactions of one account. */
const SEARCHED_ENTRIES = 100_000

/** An entry with its amounts in ByteChips. */
export type EntryView = Pick<Entry, 'seq' | 'at' | 'key' | 'transfers'>

/** Ledger queries and commands. Amounts are decimal strings in ByteChips. */
export class LedgerAccess {
  readonly #io: CoordinatorIo

  constructor(io: CoordinatorIo) {
    this.#io = io
  }

  /** Runs `decide` in a turn, and resolves once its writes are on disk. It may throw only before its first change. */
  async transact<T>(decide: (turn: Turn) => T): Promise<T> {
    let result: T | undefined
    await this.#io.request({ kind: 'transaction', apply: turn => void (result = decide(turn)) })
    return result as T
  }

  accounts() {
    return [...this.#io.state.ledger.accounts()]
      .sort((a, b) => (a.id < b.id ? -1 : 1))
      .map(({ id }) => this.account(id))
  }

  /** An account that was never used is empty. */
  account(id: string) {
    const account = this.#io.state.ledger.account(id)
    return {
      id,
      balance: formatByc(balance(account)),
      available: formatByc(available(account)),
      pending: formatByc(account.creditsPending - account.debitsPending)
    }
  }

  /**
   * Issues funds to a user's account and returns the new balance.
   * @param options.user default: the coordinator's owner
   * @param options.key idempotency key
   */
  async topUp(
    amount: string,
    options: { readonly user?: string; readonly key?: string; readonly note?: string } = {}
  ): Promise<{ readonly added: string; readonly available: string }> {
    const { user = this.#io.state.config.user, key, note = 'top-up' } = options
    const units = parseByc(amount)
    await this.#io.request({ kind: 'top-up', user, amount: units, note, ...(key === undefined ? {} : { key }) })
    return { added: formatByc(units), available: formatByc(userFunds(this.#io.state, user)) }
  }

  /**
   * Lets a user spend a worker's earnings at this coordinator.
   * @param user undefined unlinks the worker
   */
  async linkWorker(worker: string, user: string | undefined): Promise<{ readonly available: string }> {
    await this.#io.request({ kind: 'link-worker', worker, ...(user === undefined ? {} : { user }) })
    return { available: formatByc(user === undefined ? 0n : userFunds(this.#io.state, user)) }
  }

  /** The user who spends this worker's earnings. */
  linkedUser(worker: string): string | undefined {
    return this.#io.state.contributors.get(worker)
  }

  /** A user's account together with the earnings of the workers linked to it. */
  funds(user: string): { readonly balance: string; readonly available: string } {
    const { state } = this.#io
    const workers = [...state.contributors.keys()].filter(worker => this.linkedUser(worker) === user)
    const accounts = [userAccount(user), ...workers.map(peerAccount)]
    const total = accounts.reduce((sum, id) => sum + balance(state.ledger.account(id)), 0n)
    return { balance: formatByc(total), available: formatByc(userFunds(state, user)) }
  }

  wasEverFunded(user: string, worker: string): boolean {
    return [userAccount(user), peerAccount(worker)].some(id => this.#io.state.ledger.account(id).creditsPosted > 0n)
  }

  /** A user's monthly spending, newest first, and monthly limit. */
  spending(user: string): { readonly limit?: string; readonly months: Readonly<Record<string, string>> } {
    const { limit, months } = spendingOf(this.#io.state, user)
    return {
      ...(limit === undefined ? {} : { limit: formatByc(limit) }),
      months: Object.fromEntries(Object.entries(months).map(([month, units]) => [month, formatByc(units)]))
    }
  }

  /** Sets a user's monthly limit; undefined removes it. */
  async limitUser(user: string, amount: string | undefined): Promise<void> {
    const limit = amount === undefined ? {} : { limit: parseByc(amount) }
    await this.#io.request({ kind: 'limit-user', user, ...limit })
  }

  /** The amount in circulation, or why the accounts do not balance. */
  check(): { readonly balanced: true; readonly issued: string } | { readonly balanced: false; readonly why: string } {
    const { ledger } = this.#io.state
    try {
      return { balanced: true, issued: formatByc(checkBalances(ledger.accounts(), ledger.holds()).issued) }
    } catch (error) {
      return { balanced: false, why: errorMessage(error) }
    }
  }

  /** What each worker was paid and has countersigned. */
  workers() {
    return { workers: viewWorkerAccounts(this.#io.state) }
  }

  /** Entries that touch an account, newest first; without an account, all entries. */
  async transactions(limit: number, account?: string): Promise<readonly EntryView[]> {
    const { store, archive } = this.#io
    const entries: EntryView[] = []
    const searched = account === undefined ? limit : SEARCHED_ENTRIES
    for await (const { seq, at, key, transfers } of newestEntries(store, archive, searched)) {
      const shown = transfers
        .filter(({ debit, credit }) => account === undefined || debit === account || credit === account)
        .map(transfer => ({ ...transfer, amount: formatByc(BigInt(transfer.amount)) }))
      if (shown.length > 0) entries.push({ seq, at, key, transfers: shown })
      if (entries.length >= limit) break
    }
    return entries
  }

  /** Recovers lost payments from the workers' receipts, and returns those receipts. */
  async adoptReceipts() {
    const adopted = [...this.#io.state.ahead.entries()].map(([worker, { receipt, hash }]) => ({
      worker,
      seq: receipt.seq,
      receipted: formatByc(receipt.cumulative),
      receipt: hash
    }))
    await this.#io.request({ kind: 'adopt-receipts' })
    return adopted
  }

  /** Signs the current balances. */
  async takeCheckpoint(): Promise<Checkpoint | undefined> {
    await this.#io.request({ kind: 'checkpoint' })
    return this.#io.state.ledger.checkpoint
  }

  /** The last checkpoint and its balances, as one line of JSON. */
  async lastCheckpoint(): Promise<string> {
    return await this.#balancesLine(this.#checkpoint())
  }

  /** Lines that "ledger verify FILE" reads: an entry or a checkpoint each, oldest first. */
  journal(): AsyncIterable<string> {
    return journalLines(this.#io.store, this.#io.archive)
  }

  /** The last checkpoint with its balances, and the journal after it. */
  journalSinceCheckpoint(): AsyncIterable<string> {
    return this.#journalSince(this.#checkpoint())
  }

  async *#journalSince(checkpoint: Checkpoint): AsyncGenerator<string> {
    yield await this.#balancesLine(checkpoint)
    yield* journalLines(this.#io.store, this.#io.archive, checkpoint.seq + 1)
  }

  #checkpoint(): Checkpoint {
    const { checkpoint } = this.#io.state.ledger
    if (checkpoint !== undefined) return checkpoint
    throw new NightshiftError('NS_E_USAGE', 'there is no checkpoint yet', {
      remedy: 'take one: nightshift ledger checkpoint'
    })
  }

  /** Reconstructs a checkpoint's balances by undoing the later entries. */
  async #balancesLine(checkpoint: Checkpoint): Promise<string> {
    const now = this.#io.state.ledger.snapshot()
    await this.#io.flushed()
    const count = now.head.seq - checkpoint.seq
    const since: Entry[] = []
    for await (const text of entryTexts(this.#io.store, checkpoint.seq + 1)) {
      if (since.length >= count) break
      since.push(JSON.parse(text) as Entry)
    }
    // a newer checkpoint may have pruned them
    if (since.length < count)
      throw new NightshiftError('NS_E_ABORTED', 'the ledger changes faster than it can be read', {
        remedy: 'try again'
      })
    return balancesLine(checkpoint, ledgerAt(checkpoint, now, since))
  }
}
