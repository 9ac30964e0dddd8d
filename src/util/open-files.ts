import { readFileSync } from 'node:fs'

/** How many files and connections a process may have open. Undefined where the system does not tell. */
export function mostOpenFiles(pid: number | 'self' = 'self'): number | undefined {
  try {
    const most = /^Max open files\s+(\d+|unlimited)/m.exec(readFileSync(`/proc/${pid}/limits`, 'utf8'))?.[1]
    return most === undefined ? undefined : most === 'unlimited' ? Infinity : Number(most)
  } catch {
    return undefined
  }
}
