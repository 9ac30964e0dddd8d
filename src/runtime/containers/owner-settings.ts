import { join } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import { DEFAULT_IMAGE_RULES, type ImageRules, type OwnerRules } from '../../model/owner-rules.ts'
import type { Logger } from '../../util/logger.ts'
import { ContainerExecutor } from './container-executor.ts'
import { SCRATCH_FOLDER } from './folders.ts'
import type { GpuPool } from '../gpus/pool.ts'

/** The settings of a machine's owner for containers. */
export interface ContainerOptions {
  /** false: no containers, even when an engine runs */
  readonly enabled: boolean
  /** the owner takes containers of strangers and members too; default false */
  readonly ofOthers?: boolean
  /** the engine's socket; default: the first that exists */
  readonly socket?: string
  readonly rules: ImageRules
  /** image lists that apply beside those in the owner's settings */
  readonly names?: OwnerRules['images']
  /** tasks that ask for it may reach the internet, but not this machine's network */
  readonly egress: boolean
  /** an OCI runtime that every container must use */
  readonly runtime?: string
}

export const NO_CONTAINERS: ContainerOptions = { enabled: false, rules: DEFAULT_IMAGE_RULES, egress: false }

/**
 * Fits the room for images into the disk space that the owner gives. Without a setting they may take half of it.
 * @throws NS_E_CONFIG when the setting for images is larger than the disk space
 */
export function withinDisk(options: ContainerOptions, owner: OwnerRules | undefined): ContainerOptions {
  if (owner === undefined) return options
  const room = owner.diskGib * 1024 ** 3
  const { quotaBytes, maxBytes } = options.rules
  const rules = { ...options.rules, maxBytes: Math.min(maxBytes, room) }
  if (quotaBytes === DEFAULT_IMAGE_RULES.quotaBytes)
    return { ...options, rules: { ...rules, quotaBytes: Math.min(quotaBytes, room / 2) } }
  if (quotaBytes <= room) return { ...options, rules }
  throw new NightshiftError(
    'NS_E_CONFIG',
    `the settings "--image-quota" (${quotaBytes / 1024 ** 3}) and "diskGib" ` +
      `(${owner.diskGib}) contradict each other: images are part of the disk space`,
    { remedy: 'change "--image-quota" or "diskGib"' }
  )
}

interface ContainerHost {
  readonly dataDir: string
  readonly node: string
  readonly slots: number
  readonly cores: number
  /** cores of one container; default: its share */
  readonly coresPerSlot?: number
  readonly gpus?: GpuPool
  readonly gpusNeedEngine?: boolean
  /** scheduling priority of containers, 0 to 19 */
  readonly niceness?: () => number
  /** names of images that the owner's settings allow and deny; default: all are allowed */
  readonly imageNames?: () => OwnerRules['images'] | undefined
  /** the public addresses at which peers say that they see this machine; default: none */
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
    scratchDir: join(dataDir, SCRATCH_FOLDER),
    cores,
    coresPerSlot: host.coresPerSlot ?? cores / host.slots,
    log: message => log.info({}, message)
  })
}

/** Where both have an allow list, a worker has checked each before the task gets here. */
function mergeLists(a?: OwnerRules['images'], b?: OwnerRules['images']): OwnerRules['images'] | undefined {
  return a && b ? { allow: a.allow.length > 0 ? a.allow : b.allow, deny: [...a.deny, ...b.deny] } : (a ?? b)
}
