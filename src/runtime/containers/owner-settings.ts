import { join } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { DEFAULT_IMAGE_RULES, type ImageRules, type OwnerRules } from '../../model/owner-rules.ts'
import type { Logger } from '../../util/logger.ts'
import { ContainerExecutor, type ContainerExecutorOptions } from './container-executor.ts'
import { CONTAINER_SCRATCH_DIR } from './directories.ts'

export interface ContainerOptions extends Pick<
  ContainerExecutorOptions,
  'ofOthers' | 'needsCgroups' | 'socket' | 'rules' | 'runtime'
> {
  /** false: no containers, even when an engine runs */
  readonly enabled: boolean
  /** allowlist and denylist applied in addition to the owner's settings */
  readonly names?: OwnerRules['images']
  /** let tasks request internet access, excluding the local network */
  readonly egress: boolean
}

export const NO_CONTAINERS: ContainerOptions = { enabled: false, rules: DEFAULT_IMAGE_RULES, egress: false }

/**
 * Fits the image limits into the owner's disk limit, also after that changes; by default images get at most half.
 * @throws NS_E_CONFIG if an explicit image quota exceeds the present disk limit
 */
export function withinDisk(options: ContainerOptions, ownerRules: () => OwnerRules | undefined): ContainerOptions {
  const { registries, quotaBytes, maxBytes } = options.rules
  const diskLimit = (): number => (ownerRules()?.diskGib ?? Infinity) * 1024 ** 3
  const isDefaultQuota = quotaBytes === DEFAULT_IMAGE_RULES.quotaBytes
  const rules: ImageRules = {
    registries,
    get maxBytes() {
      return Math.min(maxBytes, diskLimit())
    },
    get quotaBytes() {
      // an explicit quota that a later limit undercuts would leave no space for tasks
      return isDefaultQuota || quotaBytes > diskLimit() ? Math.min(quotaBytes, diskLimit() / 2) : quotaBytes
    }
  }
  if (isDefaultQuota || quotaBytes <= diskLimit()) return { ...options, rules }
  throw new NightshiftError(
    'NS_E_CONFIG',
    `the settings "--image-quota" (${quotaBytes / 1024 ** 3}) and "diskGib" ` +
      `(${ownerRules()?.diskGib}) contradict each other: images are part of the disk space`,
    { remedy: 'change "--image-quota" or "diskGib"' }
  )
}

type HostFields =
  | 'node'
  | 'slots'
  | 'gpus'
  | 'gpusNeedEngine'
  | 'isOnlyForOthers'
  | 'niceness'
  | 'imageNames'
  | 'seenAt'

interface ContainerHost extends Pick<ContainerExecutorOptions, HostFields> {
  readonly dataDir: string
  readonly cores: number
  /** default: an equal share */
  readonly coresPerSlot?: number
  readonly log: Logger
}

export function createContainerExecutor(
  options: ContainerOptions,
  { dataDir, cores, log, ...host }: ContainerHost
): ContainerExecutor {
  return new ContainerExecutor({
    ...options,
    ...host,
    imageNames: () => mergeLists(host.imageNames?.(), options.names),
    scratchDir: join(dataDir, CONTAINER_SCRATCH_DIR),
    cores,
    coresPerSlot: host.coresPerSlot ?? cores / host.slots,
    log: message => log.info({}, message)
  })
}

/** If both have an allowlist, the worker has already checked the task against each. */
function mergeLists(a?: OwnerRules['images'], b?: OwnerRules['images']): OwnerRules['images'] | undefined {
  return a && b ? { allow: a.allow.length > 0 ? a.allow : b.allow, deny: [...a.deny, ...b.deny] } : (a ?? b)
}
