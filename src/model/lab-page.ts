// A lab's public page: what its operator sets, and what anyone may read.
import type { BundleOffer } from './bundle.ts'

export const MAX_NEWS_CHARS = 1000
export const MAX_PICTURE_BYTES = 2 * 1024 * 1024
export const MAX_ABOUT_CHARS = 20_000
export const MAX_TITLE_CHARS = 120
/** The longest name of a contributor or a team. */
export const MAX_PUBLIC_NAME_CHARS = 40

export interface PageSettings {
  /** Markdown */
  readonly about: string
  readonly jobs: readonly { readonly id: string; readonly title: string }[]
  /** names of contributors and teams that are not ranked */
  readonly hidden: readonly string[]
  /** hosts with many computers behind them, such as a classroom's router */
  readonly allowed: readonly string[]
  /** plain text, newest first */
  readonly news?: readonly { readonly at: number; readonly text: string }[] | undefined
  readonly picture?: { readonly sha256: string; readonly type: string; readonly title: string } | undefined
  /** a bundle; without a URL, the coordinator serves it */
  readonly download?: (Omit<BundleOffer, 'url'> & { readonly url?: string | undefined }) | undefined
}

/** The names that a volunteer has chosen for the ranking. */
export interface PublicNames {
  readonly publicName?: string | undefined
  readonly team?: string | undefined
}

export function publicNamesText({ publicName = '', team }: PublicNames): string {
  return team === undefined ? publicName : `${publicName} (team ${team})`.trim()
}

/** Names with the same key are ranked as one. */
export function nameKey(name: string): string {
  return name
    .normalize('NFKC')
    .toLowerCase()
    .replaceAll(/\p{Cf}/gu, '')
}

export interface Rank {
  readonly name: string
  readonly hours: number
  readonly results: number
}

export interface ShownJob {
  readonly id: string
  readonly title: string
  readonly state: 'running' | 'paused' | 'finished' | 'stopped'
  readonly done: number
  readonly total: number
  /** only while the job takes further chunks, when `total` means nothing */
  readonly resultsPerHour?: number
}

/** The body of `/lab.json`. It is public, so it has nothing of other jobs, and no volunteer's address or key. */
export interface LabView extends Pick<PageSettings, 'news' | 'picture'> {
  readonly name: string
  /** the coordinator's peer id */
  readonly coordinator: string
  /** rendered from Markdown, without raw HTML or images */
  readonly aboutHtml: string
  readonly jobs: readonly ShownJob[]
  readonly hours: number
  readonly results: number
  readonly connected: number
  readonly contributors: readonly Rank[]
  readonly teams: readonly Rank[]
  readonly invitation: string
  readonly invitationId: string
  readonly spending: boolean
  /** whether others than the lab can run jobs */
  readonly hasMembers: boolean
  readonly download?: BundleOffer | undefined
  /** the origins at which a tab can lend; the first is the link that was given out */
  readonly origins: readonly string[]
  /** identifies the files of the tab's worker */
  readonly build: string
}
