// What a lab's public page, its server and the worker in a browser tab share.

/**
 * Content-Security-Policy header of `/tab/frame.html`. The frame gets an opaque origin, so no storage, and may load
 * nothing. Its one script starts a Worker from bytes, which inherits this policy.
 */
export const FRAME_POLICY =
  "sandbox allow-scripts; default-src 'none'; script-src 'nonce-frame' blob: 'wasm-unsafe-eval'; worker-src blob:; " +
  "frame-ancestors 'self'"

/** The exports of `/tab/lender.js`. Importing it starts nothing. */
export interface Lender {
  /** Lends until `stop`. Failures arrive as a status. */
  readonly startLending: (options: LendingOptions) => TabLending
  /** The content of a file for `nightshift wallet import`; undefined if this browser has never lent. */
  readonly exportKey: (invitation: string) => Promise<string | undefined>
}

/** An exported key, as JSON. */
export interface KeyFile {
  /** the 32 private bytes of an Ed25519 key, in hex */
  readonly seed: string
  /** of the lab where it has earned */
  readonly invitation: string
}

export interface LendingOptions {
  /** peer id of the coordinator, which authenticates it */
  readonly coordinator: string
  /** hex */
  readonly invitationId?: string
  /** the page's origin; the WebSocket goes to its `/` */
  readonly url: string
  /** added to the URLs of the tab's files as `?v=` */
  readonly build: string
  /** tasks at a time, from 1 to `navigator.hardwareConcurrency` */
  readonly slots: number
  readonly publicName?: string
  readonly team?: string
  readonly onStatus: (status: TabStatus) => void
}

export interface TabLending {
  /** The newest tasks above this number are ended, and run again elsewhere. */
  readonly setSlots: (slots: number) => void
  /** Ends all tasks at once. Resolves when their leases are returned and the connection is closed. */
  readonly stop: () => Promise<void>
}

/** `elsewhere`: another tab of this browser is lending; this one takes over when that one ends. */
export type TabState = 'loading' | 'connecting' | 'working' | 'idle' | 'elsewhere' | 'stopped' | 'failed'

export interface TabStatus {
  readonly state: TabState
  /** while loading, from 0 to 1 */
  readonly progress?: number
  /** only in the state `failed` */
  readonly failure?: TabNotice<TabFailureCode>
  readonly tasks: readonly TabTask[]
  readonly totals: TabTotals
  /** unknown while loading */
  readonly peerId?: string
  /** a warning's code is a reason code, such as the one with which the coordinator refused this worker */
  readonly warnings: readonly TabNotice[]
}

export type TabFailureCode = 'BROWSER_UNSUPPORTED' | 'STORAGE_UNAVAILABLE' | 'DOWNLOAD_FAILED' | 'WORKER_CRASHED'

export interface TabNotice<Code extends string = string> {
  readonly code: Code
  /** may come from the coordinator: show it as text */
  readonly message: string
}

export interface TabTask {
  readonly app: string
  readonly job: string
  readonly chunk: number
  /** milliseconds since the epoch */
  readonly since: number
}

/** All that this browser has done for the lab. */
export interface TabTotals {
  readonly results: number
  readonly hours: number
  /** ByteChips, as a decimal number */
  readonly earned: string
}

export const NO_TOTALS: TabTotals = { results: 0, hours: 0, earned: '0' }

/** The key in `localStorage` under which the lender keeps a copy of its totals, for the page's first view. */
export const TOTALS_KEY = 'nightshift-totals'

/** Parses `localStorage.getItem(TOTALS_KEY)`. */
export function savedTotals(text: string | null): TabTotals {
  try {
    const { results, hours, earned } = JSON.parse(text ?? '') as Record<string, unknown>
    if (typeof results === 'number' && typeof hours === 'number' && typeof earned === 'string')
      return { results, hours, earned }
  } catch {
    // nothing is saved
  }
  return NO_TOTALS
}
