import { blockHash, BUNDLE_LIMITS, withoutCredentials } from '../../data/blocks/block-directory.ts'
import { checkSchema } from '../../data/blocks/params.ts'
import { resolveTag } from '../../data/blocks/tags.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import type { Credentials } from '../../runtime/images/registry.ts'
import { type Block, checkResultChecker } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { fileListProblem } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import { LIMITS } from '../../model/limits.ts'
import type { BlobStore, Store, Write } from '../../model/services.ts'
import type { DiskReserve } from '../../fs/disk-reserve.ts'
import { memoryOf } from '../../util/json-memory.ts'
import { BLOCKS, GUEST_BLOCKS, TAGS } from '../tables.ts'
import type { ImageCredentials } from './image-credentials.ts'
import { checkCompareRules } from '../../data/compare/rules.ts'
import { validateCheckerConfig } from '../../model/checker-config.ts'
import { pick } from '../../util/pick.ts'

/** A block whose files are already uploaded. */
export interface PushedBlock extends Omit<Block, 'hash'> {
  /** tag it, so that jobs can reference it by name */
  readonly register: boolean
  /** move the tag if it points to another block */
  readonly replace?: boolean
  /** for its private image; stored separately and never returned */
  readonly credentials?: Credentials
  /** the pushing user, unless it is the coordinator's owner */
  readonly by?: string | undefined
}

export interface RegisteredBlock {
  /** `name@major.minor` */
  readonly tag: string
  readonly active: boolean
  readonly block: Block
}

/** Blocks that were pushed to this coordinator: all by hash, registered ones by tag too. */
export class BlockRegistry {
  readonly #store: Store
  readonly #blobs: BlobStore
  readonly #credentials: ImageCredentials
  readonly #reserve: DiskReserve
  /** shared cache by tag; otherwise each request would load its own copy of all users' blocks */
  #registered: Promise<Map<string, RegisteredBlock>> | undefined
  /** prevents deleting a block while it is being tagged: a dangling tag would break every listing */
  readonly #mutex = createSemaphore(1)

  /** @param reserve disk space that blocks must leave free */
  constructor(store: Store, blobs: BlobStore, credentials: ImageCredentials, reserve: DiskReserve) {
    this.#store = store
    this.#blobs = blobs
    this.#credentials = credentials
    this.#reserve = reserve
  }

  /**
   * Validates and stores a block.
   * @param requireRight rechecks authorization after schema validation, which can queue
   * @throws NS_E_BLOB_MISSING for the first file not uploaded, NS_E_MANIFEST_INVALID, NS_E_TOO_LARGE, or
   * NS_E_BLOCK_EXISTS if the tag points to another block
   */
  async push(pushed: PushedBlock, requireRight?: () => void): Promise<{ readonly hash: string; readonly tag: string }> {
    const { files, paramsSchema, register } = pushed
    const { manifest, credentials = pushed.credentials } = withoutCredentials(pushed.manifest)
    for (const file of files) checkRelativePath(file.path)
    // workers would reject it, and the coordinator's own sandboxes would have to stage it
    const problem = fileListProblem(files, { outputFiles: BUNDLE_LIMITS.files, outputBytes: BUNDLE_LIMITS.bytes })
    if (problem !== undefined)
      throw new NightshiftError('NS_E_BLOCK_INVALID', `${manifest.name} ${problem}`, {
        remedy: "list the files of one directory, and move large data into the job's input"
      })
    if (!files.some(file => file.path === manifest.entrypoint)) {
      throw new NightshiftError(
        'NS_E_MANIFEST_INVALID',
        `the entrypoint ${manifest.entrypoint} is not among the block's files`
      )
    }
    checkResultChecker(manifest, files)
    validateCheckerConfig(manifest)
    checkCompareRules(manifest)
    if (paramsSchema !== undefined) await checkSchema(paramsSchema, 'paramsSchema', pushed.by)
    requireRight?.()
    for (const file of files)
      if ((await this.#blobs.size(file.sha256)) !== file.size) throw blockFileNotUploaded(file.path)
    const parts = { manifest, files, ...(paramsSchema === undefined ? {} : { paramsSchema }) }
    // every job and job request holds its own copy in memory
    const size = memoryOf(parts)
    if (size > LIMITS.specBytes)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `the manifest and the list of files of ${manifest.name} are too long`,
        { remedy: 'put what the app needs into fewer files, such as an archive' }
      )
    await this.#reserve.admit(size)
    const hash = blockHash(parts)
    const tag = `${manifest.name}@${manifest.version}`
    if (credentials !== undefined) await this.#credentials.set(hash, credentials, pushed.by)
    await this.#mutex(async () => {
      const writes = [BLOCKS.put(hash, { ...parts, hash })]
      if (pushed.by === undefined) writes.push(GUEST_BLOCKS.delete(hash))
      else if ((await BLOCKS.get(this.#store, hash)) === undefined) writes.push(GUEST_BLOCKS.put(hash, true))
      await this.#store.batch(writes)
    })
    if (register) await this.register({ hash, tag }, pushed.replace)
    return { hash, tag }
  }

  /**
   * Points a tag at a pushed block.
   * @param extraWrites written atomically with the tag
   * @throws NS_E_BLOCK_EXISTS if the tag points to another block, NS_E_BLOCK_UNKNOWN if the block has been deleted
   */
  async register(
    { hash, tag }: { readonly hash: string; readonly tag: string },
    replace = false,
    extraWrites: readonly Write[] = []
  ): Promise<void> {
    await this.#mutex(async () => {
      const block = await this.#byHash(hash)
      if (!replace) await this.#requireTagAvailable(tag, hash)
      await this.#save({ tag, active: true, block }, extraWrites)
    })
  }

  /**
   * Deletes a block unless it is tagged.
   * @param extraWrites written atomically with the deletion
   */
  async deleteUntagged(hash: string, extraWrites: readonly Write[]): Promise<void> {
    await this.#mutex(async () => {
      if ((await this.list()).some(({ block }) => block.hash === hash)) return
      await this.#store.batch([BLOCKS.delete(hash), GUEST_BLOCKS.delete(hash), ...extraWrites])
    })
  }

  /**
   * Finds a block for a job, by `name`, `name@1`, `name@1.2` or `sha256:<hash>`.
   * @throws NS_E_BLOCK_UNKNOWN, or NS_E_BLOCK_INACTIVE when it is registered but not active
   */
  async find(name: string): Promise<Block> {
    if (name.startsWith('sha256:')) return await this.#byHash(name.slice(7))
    return resolve(name, await this.list()).block
  }

  /** Whether the owner pushed the block. False if it has been deleted. */
  async isPushedByOwner(hash: string): Promise<boolean> {
    return await this.#mutex(
      async () =>
        (await GUEST_BLOCKS.get(this.#store, hash)) === undefined && (await BLOCKS.get(this.#store, hash)) !== undefined
    )
  }

  async list(): Promise<readonly RegisteredBlock[]> {
    return [...(await this.#byTag()).values()].sort((a, b) => (a.tag < b.tag ? -1 : 1))
  }

  async #byTag(): Promise<Map<string, RegisteredBlock>> {
    return await (this.#registered ??= this.#readAll().catch((error: unknown) => {
      this.#registered = undefined
      throw error
    }))
  }

  async #save({ tag, active, block }: RegisteredBlock, extraWrites: readonly Write[] = []): Promise<void> {
    const all = await this.#byTag()
    await this.#store.batch([TAGS.put(tag, { hash: block.hash, active }), ...extraWrites])
    all.set(tag, { tag, active, block })
  }

  async #readAll(): Promise<Map<string, RegisteredBlock>> {
    const found = new Map<string, RegisteredBlock>()
    for await (const [tag, { hash, active }] of TAGS.entries(this.#store))
      found.set(tag, { tag, active, block: await this.#byHash(hash) })
    return found
  }

  /**
   * Finds a registered block, active or not.
   * @throws NS_E_BLOCK_UNKNOWN
   */
  async get(name: string): Promise<RegisteredBlock> {
    const all = await this.list()
    const asActive = all.map(entry => ({ ...entry, active: true }))
    const { tag } = resolve(name, asActive)
    return all.find(entry => entry.tag === tag) as RegisteredBlock
  }

  /** Enables or disables a registered block for new jobs. */
  async setActive(name: string, active: boolean): Promise<RegisteredBlock> {
    const changed = { ...(await this.get(name)), active }
    await this.#save(changed)
    return changed
  }

  /** Removes a tag. Started jobs keep their block. */
  async remove(tag: string, extraWrites: readonly Write[] = []): Promise<void> {
    const all = await this.#byTag()
    await this.#store.batch([TAGS.delete(tag), ...extraWrites])
    all.delete(tag)
  }

  /** Reusing a version for different code would silently change what the same command runs. */
  async #requireTagAvailable(tag: string, hash: string): Promise<void> {
    const existing = await TAGS.get(this.#store, tag)
    if (existing === undefined || existing.hash === hash) return
    throw new NightshiftError('NS_E_BLOCK_EXISTS', `${tag} was pushed before, with other content`, {
      remedy: 'raise "version" in its manifest.json, or replace what is there with --force'
    })
  }

  async #byHash(hash: string): Promise<Block> {
    const block = await BLOCKS.get(this.#store, hash)
    if (block === undefined)
      throw new NightshiftError('NS_E_BLOCK_UNKNOWN', `there is no block sha256:${hash}`, {
        remedy: 'push the block first'
      })
    return block
  }
}

export function blockFileNotUploaded(path: string): NightshiftError {
  return new NightshiftError('NS_E_BLOB_MISSING', `the block's file ${path} was not uploaded`, {
    remedy: 'upload every file before the block'
  })
}

function resolve(name: string, blocks: readonly RegisteredBlock[]): RegisteredBlock {
  const named = blocks.map(entry => ({ ...entry, ...pick(entry.block.manifest, ['name', 'version']) }))
  return resolveTag(name, named)
}
