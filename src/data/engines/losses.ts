// An engine refuses to lose, change or guess values, unless its parameter "lossy" accepts that.
import { badInput } from './input/streams.ts'
import type { Warn } from './warnings.ts'

/**
 * Throws for a loss or a guess of values, or reports it if the user has accepted those.
 * @param setting how a parameter other than "lossy" settles it
 */
export type Lose = (loss: string, remedy: string, setting?: string) => void

export const LOSSY = {
  lossy: { type: 'boolean', description: 'Accept losses and guesses that are otherwise refused; each gets a warning' }
} as const

/** For the assemblers that join one piece of each chunk. */
export const GAPS = {
  gaps: { type: 'boolean', description: 'Accept chunks without a result; implied for a partial result' }
} as const

export function lossHandler(params: { readonly lossy?: unknown }, warn: Warn | undefined): Lose {
  return (loss, remedy, setting = 'accept that with the engine parameter "lossy"') => {
    if (params.lossy !== true) throw badInput(loss, remedy, setting)
    warn?.(loss)
  }
}
