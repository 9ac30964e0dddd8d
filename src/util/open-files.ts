import { closeSync, openSync } from 'node:fs'
import { devNull } from 'node:os'
import { tryReadText } from './try-read.ts'

/** A process's file descriptor limit, or undefined if unknown. */
export function openFileLimitOf(pid: number | 'self' = 'self'): number | undefined {
  const limit = /^Max open files\s+(\d+|unlimited)/m.exec(tryReadText(`/proc/${pid}/limits`) ?? '')?.[1]
  return limit === undefined ? undefined : limit === 'unlimited' ? Infinity : Number(limit)
}

let cachedLimit: number | undefined

/** This process's descriptor limit, cached; Infinity if unknown. */
export function ownOpenFileLimit(): number {
  return (cachedLimit ??= openFileLimitOf() ?? Infinity)
}

/** Whether an untrusted party may cause another connection. A third of the descriptors is reserved. */
export function hasSpareFiles(): boolean {
  const limit = ownOpenFileLimit()
  // The kernel assigns the lowest free descriptor, so all below it are in use.
  return limit === Infinity || probeDescriptors(1) <= (limit * 2) / 3
}

/** @throws a transient error unless `hasSpareFiles` */
export function requireSpareFiles(): void {
  if (!hasSpareFiles()) throw new Error(`this node has too many of the ${ownOpenFileLimit()} files open that it may`)
}

/** Detects EMFILE and ENFILE by message, since LevelDB reports only the strerror text. */
export function isOutOfFiles(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  return /too many open files|file table overflow|no file descriptors/i.test(error.message) || isOutOfFiles(error.cause)
}

const ENOUGH_FILES = 16

export function hasFreeFiles(): boolean {
  return probeDescriptors(ENOUGH_FILES) < Infinity
}

/** The highest descriptor after opening `count` more files; Infinity if that fails. */
function probeDescriptors(count: number): number {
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
