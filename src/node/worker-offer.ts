import type { Exposure } from '../model/task.ts'
import type { ContainerExecutor } from '../runtime/containers/container-executor.ts'
import { SAMPLED_LIMITS } from '../runtime/containers/exposure.ts'
import type { RunnerIsolation } from '../runtime/sandbox/isolation.ts'
import type { Offered } from '../worker/state.ts'
import type { WorkerOptions } from './worker-options.ts'

export const NOTHING_OFFERED: Offered = { platforms: [], runtimes: [], egress: false }

const CONTAINERS_DISABLED: Exposure = { text: 'containers are turned off', remedy: 'start it without --no-containers' }
const ENGINE_GONE: Exposure = { text: 'the container engine does not answer', remedy: 'start the engine' }

/**
 * Computes what the machine can run, and logs why other people's containers are refused.
 * @param failure why the self-test of containers failed
 */
export function offeredBy(
  platforms: readonly string[],
  containers: ContainerExecutor | false,
  isolation: RunnerIsolation | undefined,
  { reach, log, containers: options, allowProcessIsolation }: WorkerOptions,
  failure?: Exposure
): Offered {
  const isPrivate = reach?.networkKey !== undefined
  const ownerOnly = isolation === 'process' && !(allowProcessIsolation && isPrivate) ? platforms : []
  if (containers === false) {
    const containerFailure = options?.enabled === true ? (failure ?? ENGINE_GONE) : CONTAINERS_DISABLED
    const containerGpus = { obstacle: 'it runs no containers' }
    return { ...NOTHING_OFFERED, platforms, ownerOnly, containerFailure, containerGpus }
  }
  const { exposure } = containers
  const isSampled = exposure === undefined && containers.isSampled
  const level = options?.ofOthers === true ? 'warn' : 'info'
  if (exposure !== undefined)
    log[level]({ remedy: exposure.remedy }, `this machine takes no containers of other people: ${exposure.text}`)
  return {
    platforms: [containers.platform, ...platforms],
    ownerOnly,
    runtimes: containers.features?.runtimes ?? [],
    containerGpus: containers.features?.gpus,
    egress: containers.features?.egress === true,
    pinsCpus: containers.features?.pinsCpus === true,
    isPrivate,
    maxImageBytes: options?.rules.maxBytes,
    ...(isSampled ? { unenforced: SAMPLED_LIMITS } : {}),
    ...(exposure === undefined ? {} : { exposure: exposure.text, exposureRemedy: exposure.remedy })
  }
}
