import { randomInt } from 'node:crypto'
import type { BehaviourCounts, ChaosOptions } from './plan.ts'

/** The faults that the user requested; `chaosOptions` applies the defaults. */
export interface ChaosSettings extends Partial<
  Record<(typeof FAULT_OPTIONS)[number] | keyof typeof DEFAULT_FAULTS, number>
> {
  readonly seed?: number
  readonly duration: number
}

/** Workers without any fault, when the number of workers is not given. */
const HONEST_WORKERS = 2

/** The options that, like those of `DEFAULT_FAULTS`, replace the default faults. */
const FAULT_OPTIONS = ['onOff', 'secretive', 'killCoordinator', 'bandwidth', 'workers'] as const

/** Used when no fault option is given. */
const DEFAULT_FAULTS = {
  liars: 1,
  flaky: 1,
  slow: 1,
  partitioned: 1,
  killed: 1,
  frozen: 1,
  latency: 20,
  jitter: 20,
  resets: 1
} as const

export function chaosOptions(settings: ChaosSettings): ChaosOptions {
  const hasFaultOption = [...Object.keys(DEFAULT_FAULTS), ...FAULT_OPTIONS].some(
    name => settings[name as keyof ChaosSettings] !== undefined
  )
  const wanted: Partial<ChaosSettings> = hasFaultOption ? settings : { ...settings, ...DEFAULT_FAULTS }
  const cast: BehaviourCounts = {
    liar: wanted.liars ?? 0,
    'on-off': wanted.onOff ?? 0,
    secretive: wanted.secretive ?? 0,
    flaky: wanted.flaky ?? 0,
    slow: wanted.slow ?? 0,
    partitioned: wanted.partitioned ?? 0,
    killed: wanted.killed ?? 0,
    frozen: wanted.frozen ?? 0
  }
  return {
    seed: settings.seed ?? randomInt(2 ** 32),
    workers: settings.workers ?? Object.values(cast).reduce((sum, count) => sum + count, HONEST_WORKERS),
    cast,
    coordinatorKills: wanted.killCoordinator ?? 0,
    latencyMs: wanted.latency ?? 0,
    jitterMs: wanted.jitter ?? 0,
    bandwidth: (wanted.bandwidth ?? 0) * 1024,
    resetsPerMinute: wanted.resets ?? 0,
    durationMs: settings.duration * 1000
  }
}
