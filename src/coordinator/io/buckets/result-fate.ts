// Decides what becomes of a result file in a direct job's window. Only window-results.ts deletes such files.

export interface ResultFacts {
  /** `settled`: the chunk has failed, or its accepted result is stored. `arriving`: that result is being fetched */
  readonly chunk: 'undecided' | 'arriving' | 'settled'
  /** `equivalent`: another result that agrees with the accepted one, and that is not paid yet */
  readonly role: 'accepted' | 'equivalent' | 'other'
  /** large enough to be worth a staging key */
  readonly isLarge: boolean
  /** a step is using it */
  readonly isPinned: boolean
  /** a worker has sent it, and keeps it until the chunk is decided */
  readonly isOnWorker: boolean
  readonly isDiskLow: boolean
}

/** `stage` copies it to the bucket, and `store` to the blob store. It leaves the window once no step is using it. */
export type ResultFate = 'keep' | 'stage' | 'store' | 'delete'

export function fateOf({ chunk, role, isLarge, isPinned, isOnWorker, isDiskLow }: ResultFacts): ResultFate {
  if (chunk === 'settled') {
    if (role === 'accepted') return isLarge ? 'stage' : 'store'
    // it may be compared again, when its worker no longer has it
    if (role === 'equivalent') return isLarge ? 'stage' : 'keep'
    return isPinned ? 'keep' : 'delete'
  }
  if (chunk === 'arriving' || isPinned || !isDiskLow) return 'keep'
  // disputes could otherwise fill a small disk, and never end
  return isOnWorker ? 'delete' : 'stage'
}
