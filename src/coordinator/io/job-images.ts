import { readFile } from 'node:fs/promises'
import type { Credentials } from '../../runtime/images/registry.ts'
import type { Block } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { JobSpec } from '../../model/job.ts'
import type { Image } from '../../model/machine.ts'
import { jobEnded } from '../../model/states.ts'
import { deadline } from '../../util/deadline.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import type { CoordinatorState } from '../state.ts'
import type { CoordinatorIo } from './coordinator-io.ts'

/** The blocks of a job; built-in engines are none. */
export function blocksOf({
  app,
  partitioner,
  assembler
}: Pick<JobSpec, 'app' | 'partitioner' | 'assembler'>): readonly Block[] {
  return [app, ...[partitioner, assembler].flatMap(choice => ('block' in choice ? [choice.block] : []))]
}

/** Longest time to pull an image while a job is submitted, milliseconds. */
const PULL_MS = 30 * 60_000

/**
 * Brings the container images of blocks here. The job runs exactly these, even if their names point elsewhere
 * later.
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
    const {
      name,
      version,
      platform_config: { container, private_image: isPrivate }
    } = block.manifest
    if (container === undefined || container === '') {
      throw new NightshiftError('NS_E_MANIFEST_INVALID', `${name}@${version} runs in a container but names no image`, {
        remedy: 'set platform_config.container in its manifest.json'
      })
    }
    const credentials = isPrivate === true ? await io.credentials.get(block.hash, user) : undefined
    // the block's author chose the image, and can run it once it is here
    const isForGuest = user !== io.state.config.user || !(await io.blocks.isOfOwner(block.hash))
    images[block.hash] ??= await io.images.ensure(container, { credentials, isForGuest, signal: deadline(PULL_MS) })
  }
  return images
}

/** Names of the images that jobs in progress need. */
export function imagesInUse(state: CoordinatorState): ReadonlySet<string> {
  const names = new Set<string>()
  for (const { record } of state.jobs.values()) {
    if (jobEnded(record.state)) continue
    for (const image of Object.values(record.spec.images ?? {})) names.add(image.reference)
  }
  return names
}

/** Logins that one user but the owner has here; the oldest go. All are read for each job with a private image. */
const MOST_LOGINS = 100

/**
 * Logins for private images, by the hash of the block that needs them, and the user who gave them if that is not the
 * owner. Only the owner of the file can read it, and only registries are sent a login.
 */
export class ImageCredentials {
  readonly #path: string
  readonly #most: number
  #writing: Promise<void> = Promise.resolve()

  constructor(path: string, most = MOST_LOGINS) {
    this.#path = path
    this.#most = most
  }

  /** The user's own login, else the owner's, else that of somebody who pushed the block. */
  async get(blockHash: string, user: string): Promise<Credentials | undefined> {
    const all = await this.#read()
    const [, others] = Object.entries(all).find(([key]) => key.startsWith(`${blockHash}/`)) ?? []
    return all[`${blockHash}/${user}`] ?? all[blockHash] ?? others
  }

  /**
   * Keeps these two fields only: a request may have megabytes beside them.
   * @param by who gives the login; default: the owner
   */
  async set(blockHash: string, { username, token }: Credentials, by?: string): Promise<void> {
    const key = by === undefined ? blockHash : `${blockHash}/${by}`
    const done = this.#writing.then(async () => {
      const others = Object.entries(await this.#read()).filter(([it]) => it !== key)
      const theirs = others.filter(([it]) => by !== undefined && it.endsWith(`/${by}`))
      const old = new Set(theirs.slice(0, Math.max(0, theirs.length + 1 - this.#most)))
      const kept = others.filter(login => !old.has(login))
      await replaceFile(this.#path, JSON.stringify(Object.fromEntries([...kept, [key, { username, token }]])))
    })
    this.#writing = done.catch(() => undefined)
    await done
  }

  async #read(): Promise<Record<string, Credentials>> {
    let text: string
    try {
      text = await readFile(this.#path, 'utf8')
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'ENOENT') return {}
      throw error
    }
    try {
      return JSON.parse(text) as Record<string, Credentials>
    } catch {
      // the parser's own message would quote the file
      throw new NightshiftError('NS_E_DATA_CORRUPT', `${this.#path} is damaged`, {
        remedy: 'remove it and push the blocks with private images again'
      })
    }
  }
}
