import type { ContainerExecutor } from '../runtime/containers/container-executor.ts'
import type { RunnerIsolation } from '../runtime/sandbox/isolation.ts'
import type { Offered } from '../worker/state.ts'
import type { WorkerOptions } from './worker-options.ts'

export const NOTHING_OFFERED: Offered = { platforms: [], runtimes: [], egress: false }

/** Computes what the machine can run, and logs why other people's containers are refused. */
export function offeredBy(
  platforms: readonly string[],
  containers: ContainerExecutor | false,
  isolation: RunnerIsolation | undefined,
  { reach, log, containers: options, allowProcessIsolation }: WorkerOptions
): Offered {
  const isPrivate = reach?.networkKey !== undefined
  const ownerOnly = isolation === 'process' && !(allowProcessIsolation && isPrivate) ? platforms : []
  if (containers === false)
    return { ...NOTHING_OFFERED, platforms, ownerOnly, containerGpus: { obstacle: 'it runs no containers' } }
  const { exposure } = containers
  const level = options?.ofOthers === true ? 'warn' : 'info'
  if (exposure !== undefined)
    log[level]({ remedy: exposure.remedy }, `this machine takes no containers of other people: ${exposure.text}`)
  return {
    platforms: [containers.platform, ...platforms],
    ownerOnly,
    runtimes: containers.features?.runtimes ?? [],
    containerGpus: containers.features?.gpus,
    egress: containers.features?.egress === true,
    ...(exposure === undefined ? {} : { exposure: exposure.text, exposureRemedy: exposure.remedy, isPrivate })
  }
}
