import type { UploadCounter } from './client/uploads.ts'

export interface TransferCounter extends UploadCounter {
  /** sets the progress to an absolute value */
  readonly set: (bytes: number, total?: number) => void
}

/** The SDK's user interface: a terminal in the CLI, `UNATTENDED` in programs. */
export interface Frontend {
  readonly say: (text: string) => void
  readonly warn: (text: string) => void
  readonly transfer: <T>(
    what: string,
    total: number | undefined,
    work: (counter: TransferCounter) => Promise<T>
  ) => Promise<T>
  readonly steps: () => {
    readonly report: (text: string, progress?: { readonly done: number; readonly total: number }) => void
    readonly done: () => void
  }
  /** Asks a yes/no question. Undefined if nobody can be asked. */
  readonly confirm: (question: string) => Promise<boolean | undefined>
}

const ignore = (): void => undefined

/** Shows no progress and asks nothing: only directories that the user made or approved before are built. */
export const UNATTENDED: Frontend = {
  say: ignore,
  warn: text => process.emitWarning(text),
  transfer: async (_what, _total, work) => await work({ count: data => data, skip: ignore, set: ignore }),
  steps: () => ({ report: ignore, done: ignore }),
  confirm: async () => undefined
}
