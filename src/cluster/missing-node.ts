import { existsSync } from 'node:fs'
import { readlink } from 'node:fs/promises'
import { readEndpoint } from '../api/endpoint.ts'
import { missingNodeError, type NightshiftError } from '../model/errors.ts'

/** Detects a running node that cannot start child processes, because its Node was removed. Linux only. */
export async function findMissingNode(dataDir: string): Promise<NightshiftError | undefined> {
  // Whoever talks to the node reports an unreadable endpoint.
  const pid = (await readEndpoint(dataDir).catch(() => undefined))?.pid
  if (pid === undefined) return undefined
  // The process may have ended, or be another user's.
  const program = await readlink(`/proc/${pid}/exe`).catch(() => '')
  const path = /^(.*) \(deleted\)$/s.exec(program)?.[1]
  // An upgrade in place leaves another Node at the same path.
  return path === undefined || existsSync(path) ? undefined : missingNodeError(path)
}

/** @throws NS_E_CLUSTER if the Node of one of these running nodes was removed */
export async function requireNodeBinaries(...dataDirs: readonly string[]): Promise<void> {
  for (const dataDir of dataDirs) {
    const error = await findMissingNode(dataDir)
    if (error !== undefined) throw error
  }
}
