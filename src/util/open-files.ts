import { closeSync, openSync, readFileSync } from 'node:fs'

/** How many files and connections a process may have open. Undefined where the system does not tell. */
export function mostOpenFiles(pid: number | 'self' = 'self'): number | undefined {
  try {
    const most = /^Max open files\s+(\d+|unlimited)/m.exec(readFileSync(`/proc/${pid}/limits`, 'utf8'))?.[1]
    return most === undefined ? undefined : most === 'unlimited' ? Infinity : Number(most)
  } catch {
    return undefined
  }
}

let ownMost: number | undefined

/**
 * For connections that others have a node make. They leave it the last third of its files: it ends when its database
 * gets none.
 * @throws an error that may go away
 */
export function requireSpareFiles(): void {
  ownMost ??= mostOpenFiles() ?? Infinity
  if (ownMost === Infinity) return
  // the system gives the lowest free number, so all below it are in use
  const next = openSync('/dev/null', 'r')
  closeSync(next)
  if (next > (ownMost * 2) / 3) throw new Error(`this node has too many of the ${ownMost} files open that it may`)
}
