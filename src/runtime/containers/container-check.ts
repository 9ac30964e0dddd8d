import { join } from 'node:path'
import { claimStateDirectories } from '../../fs/private-directory.ts'
import { removeTree } from '../../fs/remove-tree.ts'
import { createScratchDirectory } from '../../fs/scratch-directory.ts'
import type { Exposure } from '../../model/task.ts'
import { createLogger } from '../../util/logger.ts'
import { cacheDirectory } from '../../util/paths.ts'
import { canGetCgroups } from '../programs/systemd-scope.ts'
import { passesSelfTest } from './engine-watch.ts'
import { type ContainerOptions, createContainerExecutor, NO_CONTAINERS } from './owner-settings.ts'

/** What the owner's consent to other people's containers would bring about on this machine. */
export interface ContainerCheck {
  /** why they could not run even with consent */
  readonly obstacle?: Exposure
  /** they would run without cgroups; see `SAMPLED_LIMITS` */
  readonly isSampled: boolean
}

/** Runs a test container as a worker that serves only other people would. */
export async function checkContainers(
  options: Pick<ContainerOptions, 'socket' | 'runtime'> & { readonly egress?: boolean } = {}
): Promise<ContainerCheck> {
  await claimStateDirectories()
  const dataDir = await createScratchDirectory(join(cacheDirectory(), 'container-check'))
  const { socket, runtime, egress = false } = options
  const containers = createContainerExecutor(
    { ...NO_CONTAINERS, enabled: true, ofOthers: true, socket, runtime },
    // without egress, whose network and firewall rules are the worker's to create
    { dataDir, node: `check-${process.pid}`, slots: 1, cores: 1, isOnlyForOthers: !egress, log: createLogger('silent') }
  )
  try {
    await passesSelfTest(containers, undefined, new AbortController().signal)
    const obstacle = containers.failure ?? containers.exposure
    if (obstacle !== undefined) return { obstacle, isSampled: false }
    return { isSampled: containers.isSampled && !(await canGetCgroups()) }
  } finally {
    await containers.close()
    await removeTree(dataDir)
  }
}
