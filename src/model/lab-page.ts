// A lab's public page: what its operator sets, and what anyone may read.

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
}

/** The names that a volunteer has chosen for the ranking. */
export interface PublicNames {
  readonly publicName?: string | undefined
  readonly team?: string | undefined
}

export function publicNamesText({ publicName = '', team }: PublicNames): string {
  return team === undefined ? publicName : `${publicName} (team ${team})`.trim()
}

export interface Rank {
  readonly name: string
  readonly hours: number
  readonly results: number
}

export interface ShownJob {
  readonly id: string
  readonly title: string
  readonly state: 'running' | 'finished' | 'stopped'
  readonly done: number
  readonly total: number
}

/** The body of `/lab.json`. It is public, so it has nothing of other jobs, and no volunteer's address or key. */
export interface LabView {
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
  /** the origins at which a tab can lend; the first is the link that was given out */
  readonly origins: readonly string[]
  /** identifies the files of the tab's worker */
  readonly build: string
}
