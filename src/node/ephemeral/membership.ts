import { setTimeout as delay } from 'node:timers/promises'
import type { Connection } from '@libp2p/interface'
import { NightshiftError } from '../../model/errors.ts'
import type { JoinCode } from '../../network/join-code.ts'
import { joinCoordinator, type Joined, type JoinOptions, requestJoin } from '../../network/join-protocol.ts'
import type { Logger } from '../../util/logger.ts'
import { backoff } from '../../util/backoff.ts'

const FIRST_RETRY_MS = 500
const MAX_RETRY_MS = 15_000

/** Exponential with jitter: a coordinator rate-limits connections per address, and a pool starts all at once. */
async function backOff(failures: number, signal: AbortSignal): Promise<void> {
  const ms = backoff({ firstMs: FIRST_RETRY_MS, maxMs: MAX_RETRY_MS }, failures + 1, Math.random() / 2)
  await delay(ms, undefined, { signal })
}

/**
 * Joins a coordinator that may be busy or not yet running.
 * @throws NS_E_JOIN at once; NS_E_UNREACHABLE after `timeoutMs`
 */
export async function joinWithBackoff(
  code: JoinCode,
  options: JoinOptions,
  timeoutMs: number,
  log: Logger
): Promise<Joined> {
  const end = performance.now() + timeoutMs
  for (let failures = 0; ; failures++) {
    try {
      return await joinCoordinator(code, options)
    } catch (error) {
      if (!(error instanceof NightshiftError) || error.code === 'NS_E_JOIN' || performance.now() > end) throw error
      if (failures === 0) log.warn({ why: error.message }, 'waiting for the coordinator')
      await backOff(failures, options.signal)
    }
  }
}

/**
 * Joins again on a new connection, since the coordinator may have forgotten this worker or revoked its token.
 * @returns the refusal, if any
 */
export async function renewMembership(
  connection: Connection,
  code: JoinCode,
  options: JoinOptions
): Promise<NightshiftError | undefined> {
  for (let failures = 0; connection.status === 'open' && !options.signal.aborted; failures++) {
    try {
      await requestJoin(connection, code, options)
      break
    } catch (error) {
      if (error instanceof NightshiftError && error.code === 'NS_E_JOIN') return error
      await backOff(failures, options.signal).catch(() => undefined)
    }
  }
  return undefined
}
