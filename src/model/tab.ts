// What a lab's public page, its server and the worker in a browser tab share.
import type { PublicNames } from './lab-page.ts'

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

/** A tab asks before it fetches an app or an input of more than this. */
export const LARGE_DOWNLOAD_BYTES = 50_000_000

/** What can change while a tab lends. */
export interface TabChoices {
  /** tasks at a time, up to `navigator.hardwareConcurrency`; the newest above it are ended, and run again elsewhere */
  readonly slots: number
  readonly memberJobs: boolean
  readonly largeDownloads: boolean
  readonly names: PublicNames
  /** take no new tasks */
  readonly isFinishing: boolean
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
  readonly choices: TabChoices
  readonly onStatus: (status: TabStatus) => void
}

export interface TabLending {
  readonly choose: (choices: TabChoices) => void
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
  /** unknown until this tab's worker has started */
  readonly totals?: TabTotals | undefined
  /** results that await their check */
  readonly pending?: number
  readonly downloads?: TabDownloads
  /** of the latest result, if that has one */
  readonly preview?: ResultPreview | undefined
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
  readonly isOfMember: boolean
  readonly isDownloading: boolean
  /** the run time of this job's latest task here */
  readonly expectedMs: number | undefined
}

/** Apps and inputs, in bytes. */
export interface TabDownloads {
  /** since the press */
  readonly received: number
  /** of those that are under way */
  readonly current?: { readonly done: number; readonly total: number } | undefined
  /** the largest that waits for the volunteer's consent; 0 if none does */
  readonly refused: number
}

export interface ResultPreview {
  readonly app: string
  readonly chunk: number
  /** a data URL of a PNG */
  readonly url: string
}

/** All that this browser has done for the lab. */
export interface TabTotals {
  readonly results: number
  readonly hours: number
  /** ByteChips, as a decimal number */
  readonly earned: string
}

export const NO_TOTALS: TabTotals = { results: 0, hours: 0, earned: '0' }

/** The key in `localStorage` under which the page keeps a copy of the totals, for its first view. */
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
