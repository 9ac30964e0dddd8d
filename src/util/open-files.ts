import { closeSync, openSync, readFileSync } from 'node:fs'
import { devNull } from 'node:os'

/** A process's file descriptor limit, or undefined if unknown. */
export function mostOpenFiles(pid: number | 'self' = 'self'): number | undefined {
  try {
    const most = /^Max open files\s+(\d+|unlimited)/m.exec(readFileSync(`/proc/${pid}/limits`, 'utf8'))?.[1]
    return most === undefined ? undefined : most === 'unlimited' ? Infinity : Number(most)
  } catch {
    return undefined
  }
}

let ownMost: number | undefined

/** This process's descriptor limit, cached; Infinity if unknown. */
export function mostOwnFiles(): number {
  return (ownMost ??= mostOpenFiles() ?? Infinity)
}

/** Whether an untrusted party may cause another connection. A third of the descriptors is reserved. */
export function hasSpareFiles(): boolean {
  const most = mostOwnFiles()
  // The kernel assigns the lowest free descriptor, so all below it are in use.
  return most === Infinity || lastOfNext(1) <= (most * 2) / 3
}

/** @throws a transient error unless `hasSpareFiles` */
export function requireSpareFiles(): void {
  if (!hasSpareFiles()) throw new Error(`this node has too many of the ${mostOwnFiles()} files open that it may`)
}

/** Detects EMFILE and ENFILE by message, since LevelDB reports only the strerror text. */
export function isOutOfFiles(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  return /too many open files|file table overflow|no file descriptors/i.test(error.message) || isOutOfFiles(error.cause)
}

const ENOUGH_FILES = 16

/** Whether enough descriptors are free to retry after EMFILE. */
export function hasFreeFiles(): boolean {
  return lastOfNext(ENOUGH_FILES) < Infinity
}

/** The highest descriptor after opening `count` more files; Infinity if that fails. */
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
