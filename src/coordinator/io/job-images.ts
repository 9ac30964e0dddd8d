import type { Block } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobSpec } from '../../model/job.ts'
import { type Image, imageParts, nodeArch } from '../../model/machine.ts'
import { jobEnded } from '../../model/states.ts'
import { deadline } from '../../util/deadline.ts'
import type { CoordinatorState } from '../state.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/** A job's blocks, excluding built-in engines. */
export function blocksOf(spec: Pick<JobSpec, 'app' | 'partitioner' | 'assembler'>): readonly Block[] {
  return [spec.app, ...[spec.partitioner, spec.assembler].flatMap(choice => ('block' in choice ? [choice.block] : []))]
}

const PULL_TIMEOUT_MS = 30 * 60_000

/**
 * Pulls and pins the blocks' container images, so a tag that moves later does not affect the job.
 * @returns images by block hash
 * @throws NS_E_IMAGE, NS_E_UNREACHABLE, or NS_E_MANIFEST_INVALID for a container block without an image
 */
export async function resolveImages(
  io: CoordinatorIo,
  all: readonly Block[],
  user: string
): Promise<JobSpec['images']> {
  const blocks = all.filter(block => block.manifest.platform === 'docker')
  if (blocks.length === 0) return undefined
  const images: Record<string, Image> = {}
  for (const block of blocks) {
    const { name, version, platform_config: config } = block.manifest
    const { container, private_image: isPrivate } = config
    if (container === undefined || container === '') {
      throw new NightshiftError('NS_E_MANIFEST_INVALID', `${name}@${version} runs in a container but names no image`, {
        remedy: 'set platform_config.container in its manifest.json'
      })
    }
    const credentials = isPrivate === true ? await io.credentials.get(block.hash, user) : undefined
    // the block's author chose the image and can run it once it is pulled
    const isForGuest = user !== io.state.config.user || !(await io.blocks.isPushedByOwner(block.hash))
    const image = await io.images.ensure(container, {
      credentials,
      isForGuest,
      isForOwner: !isForGuest,
      architectures: block.manifest.type === 'app' ? workerArchitectures(io.state) : [],
      signal: deadline(PULL_TIMEOUT_MS)
    })
    // only an app's image travels
    images[block.hash] ??= block.manifest.type === 'app' ? await io.layers.withListings(image) : image
  }
  return images
}

/** Sandboxes exist only for these. An untrusted worker must not make the coordinator pull further variants. */
const ARCHITECTURES = ['amd64', 'arm64']

/** The architectures of the known workers that run containers. */
function workerArchitectures({ workers }: CoordinatorState): readonly string[] {
  const able = [...workers.values()].filter(({ offer }) => offer?.platforms.includes('docker') === true)
  return ARCHITECTURES.filter(architecture => able.some(({ offer }) => offer?.arch === nodeArch(architecture)))
}

/** The images of a job whose layers travel in pieces. */
export function listedImagesOf(spec: JobSpec): readonly Image[] {
  return [spec, ...(spec.earlier ?? [])]
    .flatMap(({ images = {} }) => Object.values(images))
    .filter(image => imageParts(image).some(({ listing }) => listing !== undefined))
}

export function imagesInUse(state: CoordinatorState): ReadonlySet<string> {
  const names = new Set<string>()
  for (const { record } of state.jobs.values()) {
    if (jobEnded(record.state)) continue
    for (const image of Object.values(record.spec.images ?? {})) names.add(image.reference)
  }
  return names
}
