import { type ThrowAwayCluster, throwAwayCluster } from '../cluster/throw-away.ts'
import { warnIfUnsandboxed } from './approval/sandbox-warning.ts'
import type { Frontend } from './frontend.ts'

export interface TeardownEvents {
  readonly onSlowTeardown?: () => void
  /** without it, a failed teardown throws */
  readonly onTeardownError?: (error: unknown) => void
}

const SLOW_TEARDOWN_MS = 1000

/** Runs `work` on a new cluster on this machine, which is always removed afterwards. */
export async function withTemporaryCluster<T>(
  frontend: Frontend,
  { onSlowTeardown, onTeardownError, ...options }: Parameters<typeof throwAwayCluster>[0] & TeardownEvents,
  work: (cluster: ThrowAwayCluster) => Promise<T>
): Promise<T> {
  await warnIfUnsandboxed(frontend)
  const cluster = await throwAwayCluster(options)
  let isIdle = false
  try {
    const result = await work(cluster)
    isIdle = true
    return result
  } finally {
    const timer = setTimeout(() => onSlowTeardown?.(), SLOW_TEARDOWN_MS)
    await cluster
      .close(isIdle)
      .catch(onTeardownError)
      .finally(() => clearTimeout(timer))
  }
}
