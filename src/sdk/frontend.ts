import type { UploadCounter } from './client/uploads.ts'
import { NightshiftError } from '../model/errors.ts'
import { TRUSTED, trustIn } from './trusted-folders.ts'

export interface TransferCounter extends UploadCounter {
  /** takes over a count that is kept elsewhere */
  readonly set: (bytes: number, total?: number) => void
}

/** How the SDK reaches its user. The CLI has a terminal for that; a program has `UNATTENDED`. */
export interface Frontend {
  readonly say: (text: string) => void
  readonly warn: (text: string) => void
  readonly transfer: <T>(
    what: string,
    total: number | undefined,
    work: (counter: TransferCounter) => Promise<T>
  ) => Promise<T>
  readonly steps: () => {
    readonly tell: (text: string, progress?: { readonly done: number; readonly total: number }) => void
    readonly done: () => void
  }
  /**
   * Called before the build steps of a directory run outside any sandbox.
   * @throws NS_E_ISOLATION without approval
   */
  readonly approveBuild: (dir: string, of: 'image' | 'packages') => Promise<void>
}

const ignore = (): void => undefined

/** Shows no progress and asks nothing: only directories that the user made or approved before are built. */
export const UNATTENDED: Frontend = {
  say: ignore,
  warn: text => process.emitWarning(text),
  transfer: async (_what, _total, work) => await work({ count: data => data, skip: ignore, set: ignore }),
  steps: () => ({ tell: ignore, done: ignore }),
  approveBuild: async (dir, of) => {
    const { isTrusted, place } = await trustIn(dir)
    if (!isTrusted)
      throw new NightshiftError('NS_E_ISOLATION', `building the ${of} of ${dir} runs its programs without a sandbox`, {
        remedy: `if you trust who made it, set ${TRUSTED}=${place}`
      })
  }
}
