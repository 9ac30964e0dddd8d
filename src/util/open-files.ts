import { closeSync, openSync, readFileSync } from 'node:fs'
import { devNull } from 'node:os'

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

/** That of this process, as it was when first asked; Infinity where the system does not tell. */
export function mostOwnFiles(): number {
  return (ownMost ??= mostOpenFiles() ?? Infinity)
}

/** Whether others may have this node make one more connection. They leave it the last third of its files. */
export function hasSpareFiles(): boolean {
  const most = mostOwnFiles()
  // the system gives the lowest free number, so all below it are in use
  return most === Infinity || lastOfNext(1) <= (most * 2) / 3
}

/** @throws an error that may go away, without `hasSpareFiles` */
export function requireSpareFiles(): void {
  if (!hasSpareFiles()) throw new Error(`this node has too many of the ${mostOwnFiles()} files open that it may`)
}

/** Whether the process or the system had no file to give. LevelDB tells that only in the words of the C library. */
export function isOutOfFiles(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  return /too many open files|file table overflow|no file descriptors/i.test(error.message) || isOutOfFiles(error.cause)
}

const ENOUGH_FILES = 16

/** Whether work that lacked a file is worth another try. */
export function hasFreeFiles(): boolean {
  return lastOfNext(ENOUGH_FILES) < Infinity
}

/** The highest number that so many more files would get; Infinity where they cannot be had. */
function lastOfNext(count: number): number {
  const files: number[] = []
  try {
    while (files.length < count) files.push(openSync(devNull, 'r'))
    return Math.max(...files)
  } catch (error) {
    if (isOutOfFiles(error)) return Infinity
    throw error
  } finally {
    for (const file of files) closeSync(file)
  }
}
