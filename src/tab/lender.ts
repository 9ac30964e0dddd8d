// Entry point of /tab/lender.js, which runs in the page.
import type { KeyFile, LendingOptions, TabChoices, TabLending, TabStatus } from '../model/tab.ts'
import { type TabDatabase, openDatabase } from './database.ts'
import { elect } from './election.ts'
import { tabFailureOf, TabError } from './messages.ts'
import { PageWorker } from './page-worker.ts'

export function startLending(options: LendingOptions): TabLending {
  return new Lending(options)
}

export async function exportKey(invitation: string): Promise<string | undefined> {
  const database = await openDatabase()
  const seed = await database.get('meta', 'key').finally(() => database.close())
  return seed === undefined ? undefined : `${JSON.stringify({ seed, invitation } satisfies KeyFile)}\n`
}

/** Runs a worker whenever this tab is the elected one, until it is stopped or fails. */
class Lending {
  readonly #options: LendingOptions
  readonly #stopping = new AbortController()
  readonly #done: Promise<void>
  #status: TabStatus = { state: 'loading', progress: 0, tasks: [], warnings: [] }
  #choices: TabChoices
  #worker: PageWorker | undefined
  /** set while the page is frozen or in the back/forward cache */
  #asleep: PromiseWithResolvers<void> | undefined

  constructor(options: LendingOptions) {
    this.#options = options
    this.#choices = options.choices
    this.#watchPage()
    this.#done = this.#run().then(
      () => this.#report({ state: 'stopped', tasks: [] }),
      (error: unknown) => this.#report({ state: 'failed', tasks: [], failure: tabFailureOf(error) })
    )
  }

  choose(choices: TabChoices): void {
    this.#choices = choices
    this.#worker?.choose(choices)
  }

  async stop(): Promise<void> {
    this.#stopping.abort()
    this.#worker?.stop()
    await this.#done
  }

  async #run(): Promise<void> {
    requireFeatures()
    const database = await openDatabase()
    try {
      while (!this.#stopping.signal.aborted) await this.#serveTerm(database)
    } catch (error) {
      if (!this.#stopping.signal.aborted) throw error
    } finally {
      this.#stopping.abort()
      database.close()
    }
  }

  async #serveTerm(database: TabDatabase): Promise<void> {
    const { signal } = this.#stopping
    const { onStatus: _, ...settings } = this.#options
    await this.#asleep?.promise
    const onWait = (): void => this.#report({ state: 'elsewhere', tasks: [], warnings: [], totals: undefined })
    const term = await elect(database, onWait, signal)
    try {
      if (signal.aborted) return
      this.#report({ state: 'loading', progress: 0, tasks: [] })
      const worker = new PageWorker({ ...settings, choices: this.#choices, token: term.token }, it => this.#report(it))
      this.#worker = worker
      term.lost.addEventListener('abort', () => worker.terminate())
      const { failure } = await worker.ended
      if (failure !== undefined) throw new TabError(failure.code, failure.message)
    } finally {
      this.#worker = undefined
      term.fallSilent()
      // a transaction that is frozen halfway would block the other tabs
      await this.#asleep?.promise
      await term.resign()
    }
  }

  /** A frozen Worker would keep its connection open, and the coordinator would take a minute to miss it. */
  #watchPage(): void {
    const sleep = (): void => {
      this.#asleep ??= Promise.withResolvers()
      this.#worker?.terminate()
    }
    const wake = (): void => {
      this.#asleep?.resolve()
      this.#asleep = undefined
    }
    const { signal } = this.#stopping
    addEventListener('pagehide', sleep, { signal })
    addEventListener('pageshow', wake, { signal })
    document.addEventListener('freeze', sleep, { signal })
    document.addEventListener('resume', wake, { signal })
    signal.addEventListener('abort', wake)
  }

  #report(change: Partial<TabStatus>): void {
    const { progress: _, ...before } = this.#status
    this.#status = { ...before, ...change }
    this.#options.onStatus(this.#status)
  }
}

/** The newest of the features that the worker needs; docs/browsers.md names the browsers that have them. */
function requireFeatures(): void {
  const hasAll = 'WebAssembly' in globalThis && 'Iterator' in globalThis && 'fromHex' in Uint8Array
  if (!hasAll) throw new TabError('BROWSER_UNSUPPORTED', 'This browser is too old, or WebAssembly is off. Update it.')
}
