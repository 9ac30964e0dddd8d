import type { LabView } from '../model/lab-page.ts'
import {
  NO_TOTALS,
  savedTotals,
  type LendingOptions,
  type TabChoices,
  type TabLending,
  type TabStatus,
  type TabTotals,
  TOTALS_KEY
} from '../model/tab.ts'
import { byId, setText } from './dom.ts'
import { BUILD, loadLender, persistKey } from './key.ts'
import { showLabFigures } from './lab.ts'
import { LendingStatus, type ShownStatus, UPGRADED } from './lending-status.ts'
import { connectNameForm, savedNames } from './names.ts'
import { withStorage } from './storage.ts'

const CORES = Math.max(1, navigator.hardwareConcurrency || 1)

/** Stop applies to all tabs of this browser: a waiting one would otherwise take over. */
const STOP_CHANNEL = 'nightshift-stop'
/** How long Save tries to reach the lab. */
const SAVE_TIMEOUT_MS = 60_000

/** Keeps a field's value for the next visit. */
function remembered(id: string, fallback: string): HTMLInputElement {
  const input = byId<HTMLInputElement>(id)
  const saved = withStorage(storage => storage.getItem(`nightshift-${id}`)) ?? fallback
  const field = input.type === 'checkbox' ? 'checked' : 'value'
  Object.assign(input, { [field]: field === 'checked' ? saved === 'true' : saved })
  input.addEventListener('change', () => withStorage(it => it.setItem(`nightshift-${id}`, String(input[field]))))
  return input
}

/** The button and its settings. The worker is not even downloaded before the press. */
export class LendingControls {
  readonly #view = new LendingStatus()
  readonly #lendButton = byId<HTMLButtonElement>('lend')
  readonly #stopButton = byId<HTMLButtonElement>('stop')
  readonly #cores = remembered('cores', String(Math.ceil(CORES / 2)))
  readonly #stops = new BroadcastChannel(STOP_CHANNEL)
  readonly #labOnly = remembered('lab-only', 'false')
  readonly #awake = remembered('awake', 'false')
  #wakeLock: Promise<WakeLockSentinel | undefined> | undefined
  #largeDownloads = false
  #hasOfferedKey = false
  #lab: LabView
  #status: ShownStatus | undefined
  /** from the press until the stop; `lending` is unset while the worker downloads */
  #run: { lending?: TabLending } | undefined

  constructor(lab: LabView) {
    this.#lab = lab
    this.#cores.max = String(CORES)
    this.#cores.addEventListener('change', () => {
      this.#cores.value = String(this.#slots())
      this.#choose()
    })
    this.#labOnly.addEventListener('change', () => this.#choose())
    byId('allow').addEventListener('click', () => {
      this.#largeDownloads = true
      this.#choose()
    })
    byId('awake-choice').hidden = !('wakeLock' in navigator)
    this.#awake.addEventListener('change', () => this.#keepAwake())
    document.addEventListener('visibilitychange', () => this.#keepAwake())
    this.#lendButton.addEventListener('click', () => void this.#start())
    this.#stopButton.addEventListener('click', () => {
      this.#stops.postMessage('stop')
      void this.#stop()
    })
    this.#stops.addEventListener('message', () => void this.#stop())
    connectNameForm({ onSave: async () => await this.#sendNames(), onChange: () => this.#choose() })
    addEventListener('beforeunload', event => {
      if ((this.#status?.tasks.length ?? 0) > 0) event.preventDefault()
    })
    this.#view.showTotals(this.#savedTotals())
    // The tasks' clocks run between two reports.
    setInterval(() => this.#status?.state === 'working' && this.#show(this.#status), 1000)
  }

  get isLending(): boolean {
    return this.#run !== undefined
  }

  update(lab: LabView): void {
    this.#lab = lab
    byId('spending').hidden = !lab.spending
    byId('members').hidden = !lab.hasMembers
    showLabFigures(lab, this.#status?.totals ?? this.#savedTotals())
    if (lab.build !== BUILD) this.#choose()
    if (this.#status !== undefined) this.#show(this.#status)
    if (this.#run !== undefined) return
    const obstacle = this.#obstacle()
    this.#lendButton.disabled = obstacle !== undefined
    if (obstacle !== undefined) setText(byId('state'), obstacle)
  }

  /** The lab has closed its page. */
  async close(): Promise<void> {
    await this.#stop()
    this.#lendButton.disabled = true
  }

  #obstacle(): string | undefined {
    const { origins, build } = this.#lab
    if (!origins.includes(location.origin)) return `To lend, open this page at ${origins[0]}/`
    return build === BUILD ? undefined : `${UPGRADED} Reload this page to lend.`
  }

  #savedTotals(): TabTotals {
    return withStorage(storage => savedTotals(storage.getItem(TOTALS_KEY))) ?? NO_TOTALS
  }

  #slots(): number {
    return Math.min(CORES, Math.max(1, Math.floor(this.#cores.valueAsNumber) || 1))
  }

  #choices(): TabChoices {
    const [memberJobs, isFinishing] = [!this.#labOnly.checked, this.#lab.build !== BUILD]
    return { slots: this.#slots(), names: savedNames(), memberJobs, largeDownloads: this.#largeDownloads, isFinishing }
  }

  #choose(): void {
    this.#run?.lending?.choose(this.#choices())
  }

  #settings(): Omit<LendingOptions, 'onStatus'> {
    const { coordinator, invitationId } = this.#lab
    return { coordinator, invitationId, url: location.origin, build: BUILD, choices: this.#choices() }
  }

  /** Only the holder of the key can rename it, so a tab that does not lend connects for a moment, and takes no task. */
  async #sendNames(): Promise<boolean> {
    this.#choose()
    if (this.#run !== undefined) return this.#status?.state !== 'connecting'
    const hasLent = withStorage(storage => storage.getItem(TOTALS_KEY) !== null) === true
    if (!hasLent) return true
    const lender = await loadLender().catch(() => undefined)
    if (lender === undefined) return false
    const outcome = Promise.withResolvers<boolean>()
    const timer = setTimeout(() => outcome.resolve(false), SAVE_TIMEOUT_MS)
    const visit = lender.startLending({
      ...this.#settings(),
      choices: { ...this.#choices(), isFinishing: true },
      onStatus: ({ state }) => {
        // the tab that lends has been told of the change
        if (state === 'idle' || state === 'elsewhere') outcome.resolve(true)
        if (state === 'failed') outcome.resolve(false)
      }
    })
    const isAtLab = await outcome.promise
    clearTimeout(timer)
    await visit.stop()
    return isAtLab
  }

  async #start(): Promise<void> {
    const run: { lending?: TabLending } = {}
    this.#setRun(run)
    this.#show({ state: 'loading' })
    void persistKey()
    const lender = await loadLender().catch(() => undefined)
    if (this.#run !== run) return
    if (lender === undefined)
      return this.#show({
        state: 'failed',
        failure: { code: 'DOWNLOAD_FAILED', message: 'the worker could not be downloaded. Reload this page.' }
      })
    run.lending = lender.startLending({
      ...this.#settings(),
      onStatus: status => {
        const { totals } = status
        if (totals !== undefined) withStorage(storage => storage.setItem(TOTALS_KEY, JSON.stringify(totals)))
        if (this.#run === run) this.#show(status)
      }
    })
  }

  async #stop(): Promise<void> {
    const run = this.#run
    if (run === undefined) return
    await run.lending?.stop()
    if (this.#run === run) this.#show({ state: 'stopped' })
  }

  #show(change: Partial<TabStatus> & Pick<TabStatus, 'state'>): void {
    this.#status = { tasks: [], warnings: [], ...change, totals: change.totals ?? this.#savedTotals() }
    this.#view.show(this.#status, this.#lab, this.#lab.build !== BUILD)
    const isAtRisk = this.#status.totals.results > 0 && change.state !== 'loading' && !byId('eviction').hidden
    if (isAtRisk && !this.#hasOfferedKey) byId<HTMLDetailsElement>('key').open = this.#hasOfferedKey = true
    if (change.state === 'stopped' || change.state === 'failed') this.#setRun(undefined)
  }

  /** Swaps the two buttons. The keyboard's focus follows. */
  #setRun(run: { lending?: TabLending } | undefined): void {
    this.#run = run
    this.#keepAwake()
    const [shown, hidden] =
      run === undefined ? [this.#lendButton, this.#stopButton] : [this.#stopButton, this.#lendButton]
    const hadFocus = document.activeElement === hidden
    shown.hidden = false
    hidden.hidden = true
    if (hadFocus) shown.focus()
  }

  /** The browser releases the lock whenever the page is hidden. */
  #keepAwake(): void {
    const isWanted = 'wakeLock' in navigator && this.#awake.checked && this.#run !== undefined && !document.hidden
    void this.#wakeLock?.then(async lock => await lock?.release())
    this.#wakeLock = isWanted ? navigator.wakeLock.request().catch(() => undefined) : undefined
    void Promise.resolve(this.#wakeLock).then(lock => (byId('sleep').hidden = lock !== undefined))
  }
}
