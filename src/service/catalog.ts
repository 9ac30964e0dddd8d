import { validateParams } from '../data/blocks/params.ts'
import { resolveTag } from '../data/blocks/tags.ts'
import {
  blockFileNotUploaded,
  type BlockRegistry,
  type PushedBlock,
  type RegisteredBlock
} from '../coordinator/io/block-registry.ts'
import { type AuthorizationCheck, withEngineNames } from '../coordinator/io/submit.ts'
import { builtinEngines } from '../data/engines/engines.ts'
import { createSemaphore } from '../util/limits/semaphore.ts'
import { type Block, type BlockKind, secretsOf } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Store } from '../model/services.ts'
import { memoryOf } from '../util/json-memory.ts'
import type { ContentRights } from './content-rights.ts'
import { OWNER } from './users.ts'
import type { User, Ownership } from './records.ts'
import { BLOCK_OWNERS, BLOCK_PUSHERS } from './tables.ts'
import { assetsNamedBy } from '../model/asset.ts'

export interface OwnedBlock extends RegisteredBlock, Omit<Ownership, 'hash'> {}

/** Per-user quota for registered blocks, which are held in memory. The owner is exempt. */
const MAX_BYTES = LIMITS.memberAppBytes

/** Pushed apps and engines. Users see their own and public ones. */
export class Catalog {
  readonly #store: Store
  readonly #clock: Clock
  readonly #blocks: BlockRegistry
  readonly #rights: ContentRights
  /** prevents a name's owner from changing between check and use */
  readonly #mutex = createSemaphore(1)

  constructor(store: Store, clock: Clock, blocks: BlockRegistry, rights: ContentRights) {
    this.#store = store
    this.#clock = clock
    this.#blocks = blocks
    this.#rights = rights
  }

  /**
   * Stores a block. With `register`, jobs can refer to it by tag.
   * @throws NS_E_FORBIDDEN if another user owns the name, since a higher version would shadow theirs
   * @throws NS_E_TOO_LARGE if the user's quota is exceeded
   */
  async push(
    user: User,
    wanted: PushedBlock,
    requireRight?: AuthorizationCheck
  ): Promise<{ readonly hash: string; readonly tag: string }> {
    const lacking = await this.#rights.firstInaccessible(user, wanted.files)
    if (lacking !== undefined) throw blockFileNotUploaded(lacking.path)
    const pushed = { ...wanted, by: user.id === OWNER ? undefined : user.id }
    // This can be slow, so name ownership is checked afterwards.
    const result = await this.#blocks.push({ ...pushed, register: false }, requireRight)
    if (pushed.register) await this.#mutex(async () => await this.#register(user, pushed, result))
    if (privilegesOf(pushed, OWNER).length > 0)
      await this.#store.batch([BLOCK_PUSHERS.put([result.hash, user.id], true)])
    return result
  }

  async #register(
    user: User,
    pushed: PushedBlock,
    stored: { readonly hash: string; readonly tag: string }
  ): Promise<void> {
    const { name, version } = pushed.manifest
    const all = await this.#all()
    const versions = all.filter(({ block }) => block.manifest.name === name)
    if (versions.some(there => !mayChange(user, there)))
      throw new NightshiftError('NS_E_FORBIDDEN', `another user has pushed a block named ${name}`, {
        remedy: 'choose another name in manifest.json'
      })
    // Administrators may add versions under another user's name, but jobs run the highest version. Inactive ones count
    // too, since their author can reactivate them.
    const others = versions.filter(({ owner }) => owner !== user.id)
    const { other } = resolveTag(name, [
      { name, version, other: undefined },
      ...others.map(other => ({ ...versionOf(other), other }))
    ])
    if (other !== undefined)
      throw new NightshiftError('NS_E_BLOCK_EXISTS', `${other.tag} of ${other.owner} would run in place of this one`, {
        remedy: 'choose another name or a higher version in manifest.json, or delete theirs'
      })
    const own = all.filter(({ owner }) => owner === user.id).map(({ block }) => block)
    if (user.id !== OWNER && memoryOf([pushed, ...own]) > MAX_BYTES)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `the blocks of a user may have ${MAX_BYTES / 1024 ** 2} MiB together`,
        { remedy: 'delete some' }
      )
    const now = this.#clock.now()
    // A member could squat on a tag; an administrator's replacement must not inherit its visibility.
    const earlier = versions.find(({ tag, owner }) => tag === stored.tag && owner === user.id)
    const { isPublic = false, createdAt = now } = earlier ?? {}
    const ownership = { owner: user.id, isPublic, createdAt, updatedAt: now, hash: stored.hash }
    await this.#blocks.register(stored, pushed.replace, [BLOCK_OWNERS.put(stored.tag, ownership)])
  }

  /** The blocks visible to a user. Administrators see all. */
  async list(user: User): Promise<readonly OwnedBlock[]> {
    return (await this.#all()).filter(block => block.isPublic || mayChange(user, block))
  }

  async #all(): Promise<readonly OwnedBlock[]> {
    const owners = new Map<string, Ownership>()
    for await (const [tag, ownership] of BLOCK_OWNERS.entries(this.#store)) owners.set(tag, ownership)
    return (await this.#blocks.list()).flatMap(found => {
      const { hash = found.block.hash, ...ownership } = owners.get(found.tag) ?? ownedBy(OWNER, 0)
      // The tag was reassigned since the owners were read, possibly to another user's private block.
      return hash === found.block.hash ? { ...found, ...ownership } : []
    })
  }

  /**
   * Finds a block, active or not, by `name`, `name@1` or `name@1.2`.
   * @throws NS_E_BLOCK_UNKNOWN, also when it is private to another user
   */
  async get(user: User, name: string): Promise<OwnedBlock> {
    return resolveTag(
      name,
      (await this.list(user)).map(found => ({ ...versionOf(found), found }))
    ).found
  }

  /**
   * Resolves a block name for this user. The coordinator has a single namespace, so other users' private blocks must
   * be excluded here.
   * @throws NS_E_BLOCK_UNKNOWN or NS_E_BLOCK_INACTIVE; NS_E_FORBIDDEN if another member's block would gain this user's
   * privileges
   */
  async resolve(user: User, name: string, kind: BlockKind): Promise<string> {
    if (kind !== 'app' && builtinEngines[kind](name) !== undefined) return name
    if (name.startsWith('sha256:')) {
      const block = await this.#blocks.find(name)
      const pushers = [user.id, OWNER].map(async id => await BLOCK_PUSHERS.get(this.#store, [block.hash, id]))
      if (!(await Promise.all(pushers)).includes(true)) requireUnprivileged(user, name, block)
      return name
    }
    // A concurrently pushed block has no owner record yet, and would be attributed to the coordinator's owner.
    const found = await this.#mutex(async () => {
      const visible = (await this.list(user)).map(found => ({ ...versionOf(found), active: found.active, found }))
      return resolveTag(name, visible).found
    }).catch((error: unknown) => {
      throw withEngineNames(error, kind)
    })
    if (![user.id, OWNER].includes(found.owner)) requireUnprivileged(user, found.tag, found.block)
    // Pin by hash: the author could reassign the tag before the job loads it.
    return `sha256:${found.block.hash}`
  }

  /**
   * Validates a job's parameters against its blocks' schemas.
   * @throws NS_E_PARAMS_INVALID
   */
  async checkParams(
    user: User,
    job: { readonly [K in BlockKind]: string } & { readonly params: { readonly [K in BlockKind]: object } }
  ): Promise<void> {
    for (const kind of ['partitioner', 'app', 'assembler'] as const) {
      const name = await this.resolve(user, job[kind], kind)
      const builtin = kind === 'app' ? undefined : builtinEngines[kind](name)
      const { paramsSchema } = builtin ?? (await this.#blocks.find(name))
      await validateParams({ name: job[kind], paramsSchema }, job.params[kind] as Record<string, unknown>, user.id)
    }
  }

  async setActive(user: User, name: string, isActive: boolean): Promise<void> {
    await this.#mutex(async () => await this.#blocks.setActive((await this.#own(user, name)).tag, isActive))
  }

  async setPublic(user: User, name: string, isPublic: boolean): Promise<void> {
    await this.#mutex(async () => {
      const { tag, owner, createdAt, block } = await this.#own(user, name)
      const ownership = { owner, isPublic, createdAt, updatedAt: this.#clock.now(), hash: block.hash }
      await this.#store.batch([BLOCK_OWNERS.put(tag, ownership)])
    })
  }

  /** Deletes a block. Started jobs keep their copy. */
  async delete(user: User, name: string): Promise<string> {
    return await this.#mutex(async () => {
      const { tag } = await this.#own(user, name)
      await this.#blocks.remove(tag, [BLOCK_OWNERS.delete(tag)])
      return tag
    })
  }

  async #own(user: User, name: string): Promise<OwnedBlock> {
    const found = await this.get(user, name)
    if (mayChange(user, found)) return found
    throw new NightshiftError('NS_E_FORBIDDEN', `${found.tag} belongs to ${found.owner}`, {
      remedy: 'ask them, or push one of your own'
    })
  }
}

/** Describes the privileges a block gets from the user who runs it. Only the owner's reach private addresses. */
function privilegesOf({ manifest }: Pick<Block, 'manifest'>, userId: string): readonly string[] {
  const { platform, platform_config: config } = manifest
  return [
    ...secretsOf({ manifest }).map(id => `read your secret ${id}`),
    ...Object.values(assetsNamedBy(manifest)).map(name => `read your asset ${name}`),
    ...(userId === OWNER && platform === 'host' ? ['call programs of your machines'] : []),
    ...(userId === OWNER && config.network === 'egress' ? ['reach all that your machines reach'] : []),
    ...((config.network ?? 'none') === 'none' ? [] : ['send your data to the internet'])
  ]
}

/** Applies to blocks pushed by neither this user nor the coordinator's owner. */
function requireUnprivileged(user: User, name: string, block: Block): void {
  const rights = privilegesOf(block, user.id)
  if (rights.length === 0) return
  throw new NightshiftError('NS_E_FORBIDDEN', `${name} of another user could ${rights.join(' and ')}`, {
    remedy: 'when you trust what it does, push a copy under a name of your own'
  })
}

const ownedBy = (owner: string, at: number): Ownership => ({ owner, isPublic: false, createdAt: at, updatedAt: at })
const mayChange = (user: User, { owner }: Ownership): boolean => owner === user.id || user.role === 'admin'

function versionOf({ block }: Pick<RegisteredBlock, 'block'>): { readonly name: string; readonly version: string } {
  const { name, version } = block.manifest
  return { name, version }
}
