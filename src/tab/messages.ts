// Messages between the page and its dedicated Worker.
import { errorMessage } from '../model/errors.ts'
import type { LendingOptions, TabChoices, TabFailureCode, TabNotice, TabStatus } from '../model/tab.ts'

export type WorkerSettings = Omit<LendingOptions, 'onStatus'> & {
  /** see `election.ts` */
  readonly token: string
}

export type ToWorker =
  | { readonly kind: 'start'; readonly settings: WorkerSettings }
  | { readonly kind: 'choices'; readonly choices: TabChoices }
  | { readonly kind: 'stop' }

export type ToPage =
  | { readonly kind: 'status'; readonly status: Partial<TabStatus> }
  /** A Worker has no DOM, so the page creates the frame and hands it `control`. */
  | { readonly kind: 'open-frame'; readonly id: number; readonly title: string; readonly control: MessagePort }
  | { readonly kind: 'close-frame'; readonly id: number }
  | ({ readonly kind: 'end' } & WorkerEnd)

/** Without a failure, it has stopped or another tab has taken over. */
export interface WorkerEnd {
  readonly failure?: TabNotice<TabFailureCode>
}

/** An error that ends lending, with the code that the page shows. */
export class TabError extends Error {
  readonly code: TabFailureCode

  constructor(code: TabFailureCode, message: string) {
    super(message)
    this.code = code
  }
}

export function tabFailureOf(error: unknown): TabNotice<TabFailureCode> {
  if (error instanceof TabError) return { code: error.code, message: error.message }
  return { code: 'WORKER_CRASHED', message: `The worker failed: ${errorMessage(error)}. Reload the page.` }
}

/** The URL of a file in dist/tab/. */
export function fileUrl(name: string, { url, build }: Pick<LendingOptions, 'url' | 'build'>): string {
  return new URL(`/tab/${name}?v=${encodeURIComponent(build)}`, url).href
}
