import { join } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { DEFAULT_IMAGE_RULES, type ImageRules, type OwnerRules } from '../../model/owner-rules.ts'
import type { Logger } from '../../util/logger.ts'
import { ContainerExecutor } from './container-executor.ts'
import { CONTAINER_SCRATCH_DIR } from './directories.ts'
import type { GpuPool } from '../gpus/pool.ts'

/** The machine owner's container settings. */
export interface ContainerOptions {
  /** false: no containers, even when an engine runs */
  readonly enabled: boolean
  /** also accept containers from members and untrusted peers; default false */
  readonly ofOthers?: boolean
  /** `ofOthers` holds only where cgroups limit them; default false */
  readonly needsCgroups?: boolean
  /** the engine's socket; default: the first that exists */
  readonly socket?: string
  readonly rules: ImageRules
  /** allowlist and denylist applied in addition to the owner's settings */
  readonly names?: OwnerRules['images']
  /** let tasks request internet access, excluding the local network */
  readonly egress: boolean
  /** an OCI runtime that every container must use */
  readonly runtime?: string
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

interface ContainerHost {
  readonly dataDir: string
  readonly node: string
  readonly slots: number
  readonly cores: number
  /** default: an equal share */
  readonly coresPerSlot?: number
  readonly gpus?: GpuPool
  readonly gpusNeedEngine?: boolean
  /** none of the owner's containers will run; default false */
  readonly isOnlyForOthers?: boolean
  /** scheduling priority of containers, 0 to 19 */
  readonly niceness?: () => number
  /** the owner's image allowlist and denylist; default: allow all */
  readonly imageNames?: () => OwnerRules['images'] | undefined
  /** this machine's public addresses as observed by peers; default: none */
  readonly seenAt?: () => readonly string[]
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
