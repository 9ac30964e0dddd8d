import type { LabView } from '../model/lab-page.ts'
import { type Lender, NO_TOTALS, savedTotals, type TabLending, type TabStatus, TOTALS_KEY } from '../model/tab.ts'
import { byId, element, setText } from './dom.ts'
import { LendingStatus } from './lending-status.ts'

const CORES = Math.max(1, navigator.hardwareConcurrency || 1)

/** Browsers throw on any use of `localStorage` where the user has blocked site data. */
function withStorage<T>(use: (storage: Storage) => T): T | undefined {
  try {
    return use(localStorage)
  } catch {
    return undefined
  }
}

/** Keeps a field's value for the next visit. */
function remembered(id: string, fallback: string): HTMLInputElement {
  const input = byId<HTMLInputElement>(id)
  input.value = withStorage(storage => storage.getItem(`nightshift-${id}`)) ?? fallback
  input.addEventListener('change', () => withStorage(storage => storage.setItem(`nightshift-${id}`, input.value)))
  return input
}

/** The button and its settings. The worker is not even downloaded before the press. */
export class LendingControls {
  readonly #build: string
  readonly #view = new LendingStatus()
  readonly #lendButton = byId<HTMLButtonElement>('lend')
  readonly #stopButton = byId<HTMLButtonElement>('stop')
  readonly #cores = remembered('cores', String(Math.ceil(CORES / 2)))
  readonly #publicName = remembered('public-name', '')
  readonly #team = remembered('team', '')
  #lab: LabView
  #status: TabStatus | undefined
  /** from the press until the stop; `lending` is unset while the worker downloads */
  #run: { lending?: TabLending } | undefined

  /** @param build the build of this page's files */
  constructor(lab: LabView, build: string) {
    this.#lab = lab
    this.#build = build
    this.#cores.max = String(CORES)
    this.#cores.addEventListener('change', () => {
      this.#cores.value = String(this.#slots())
      this.#run?.lending?.setSlots(this.#slots())
    })
    this.#lendButton.addEventListener('click', () => void this.#start())
    this.#stopButton.addEventListener('click', () => void this.#stop())
    byId('export').addEventListener('click', () => void this.#exportKey())
    addEventListener('beforeunload', event => {
      if ((this.#status?.tasks.length ?? 0) > 0) event.preventDefault()
    })
    this.#view.showTotals(this.#savedTotals())
    // The tasks' clocks run between two reports.
    setInterval(() => this.#status?.state === 'working' && this.#view.show(this.#status, this.#lab), 1000)
    this.update(lab)
  }

  update(lab: LabView): void {
    this.#lab = lab
    byId('spending').hidden = !lab.spending
    if (this.#run !== undefined) return
    const obstacle = this.#obstacle()
    this.#lendButton.disabled = obstacle !== undefined
    if (obstacle !== undefined) setText(byId('state'), obstacle)
  }

  #obstacle(): string | undefined {
    const { origins, build } = this.#lab
    if (!origins.includes(location.origin)) return `To lend, open this page at ${origins[0]}/`
    return build === this.#build ? undefined : 'The lab has upgraded its software. Reload this page to lend.'
  }

  #savedTotals(): TabStatus['totals'] {
    return withStorage(storage => savedTotals(storage.getItem(TOTALS_KEY))) ?? NO_TOTALS
  }

  #slots(): number {
    return Math.min(CORES, Math.max(1, Math.floor(this.#cores.valueAsNumber) || 1))
  }

  async #lender(): Promise<Lender> {
    return (await import(`/tab/lender.js?v=${this.#build}`)) as Lender
  }

  async #start(): Promise<void> {
    const run: { lending?: TabLending } = {}
    this.#setRun(run)
    this.#show({ state: 'loading' })
    const lender = await this.#lender().catch(() => undefined)
    if (this.#run !== run) return
    if (lender === undefined)
      return this.#show({
        state: 'failed',
        failure: { code: 'DOWNLOAD_FAILED', message: 'the worker could not be downloaded. Reload this page.' }
      })
    run.lending = lender.startLending({
      coordinator: this.#lab.coordinator,
      invitationId: this.#lab.invitationId,
      url: location.origin,
      build: this.#build,
      slots: this.#slots(),
      publicName: this.#publicName.value.trim() || undefined,
      team: this.#team.value.trim() || undefined,
      onStatus: status => this.#run === run && this.#show(status)
    })
  }

  async #stop(): Promise<void> {
    const run = this.#run
    await run?.lending?.stop()
    if (this.#run === run) this.#show({ state: 'stopped' })
  }

  #show(change: Partial<TabStatus> & Pick<TabStatus, 'state'>): void {
    this.#status = { tasks: [], warnings: [], totals: this.#status?.totals ?? this.#savedTotals(), ...change }
    this.#view.show(this.#status, this.#lab)
    if (change.state === 'stopped' || change.state === 'failed') this.#setRun(undefined)
  }

  /** Swaps the two buttons. The keyboard's focus follows. */
  #setRun(run: { lending?: TabLending } | undefined): void {
    this.#run = run
    const [shown, hidden] =
      run === undefined ? [this.#lendButton, this.#stopButton] : [this.#stopButton, this.#lendButton]
    const hadFocus = document.activeElement === hidden
    shown.hidden = false
    hidden.hidden = true
    if (hadFocus) shown.focus()
  }

  async #exportKey(): Promise<void> {
    const key = await this.#lender()
      .then(async lender => await lender.exportKey(this.#lab.invitation))
      .catch(() => undefined)
    if (key === undefined) return setText(byId('peer'), 'The key could not be read. Reload this page, and try again.')
    const href = URL.createObjectURL(new Blob([key], { type: 'application/json' }))
    Object.assign(element('a'), { href, download: 'nightshift-key.json' }).click()
    setTimeout(() => URL.revokeObjectURL(href), 60_000)
  }
}
