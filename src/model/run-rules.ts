// Release 0.6 let an image and a #! line decide more of how an app runs. Some jobs need the earlier rules.
import type { Task } from './task.ts'
import { isNewer, versionOfAgent } from './versions.ts'

/**
 * Locale, time zone, thread counts and `HOME` are fixed, volumes are empty, the app starts in /app, and `sh` runs
 * every `.sh` script.
 */
export const EARLIER_RULES = '0.5'

export function hasEarlierRules({ container, host }: Pick<Task, 'container' | 'host'>): boolean {
  return (container ?? host)?.rules === EARLIER_RULES
}

export function knowsOnlyEarlierRules(agent: string): boolean {
  const version = versionOfAgent(agent)
  return version !== undefined && isNewer('0.6.0', version)
}
