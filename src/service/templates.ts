import { normaliseTemplate } from '../data/blocks/template.ts'
import type { JsonObject } from '../data/blocks/json-file.ts'
import type { DataLocation, Template } from '../model/block.ts'
import { withoutMoney } from '../model/job-settings.ts'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import type { Clock, Store } from '../model/services.ts'
import { compacted, memoryOf } from '../util/json-memory.ts'
import type { Orderings } from './sorting.ts'
import { OWNER } from './users.ts'
import type { LocationResolver } from './location-resolver.ts'
import { TEMPLATES } from './tables.ts'
import type { StoredTemplate } from './records.ts'

export const TEMPLATE_ORDERINGS: Orderings<StoredTemplate> = {
  id: template => template.id,
  createdAt: template => template.createdAt,
  updatedAt: template => template.updatedAt
}

/** Per-user quotas; all templates are held in memory. */
const MAX_TEMPLATES = LIMITS.templates

/** Templates of jobs. A user sees their own, and those that others have made public. */
export class Templates {
  readonly #store: Store
  readonly #clock: Clock
  readonly #places: Pick<LocationResolver, 'sealedIn'>
  /** loaded once, so that requests do not each hold a copy of all users' templates */
  #stored: Promise<Map<string, StoredTemplate>> | undefined

  constructor(store: Store, clock: Clock, places: Pick<LocationResolver, 'sealedIn'>) {
    this.#store = store
    this.#clock = clock
    this.#places = places
  }

  /**
   * Stores a template in place of an earlier one of this user with the same id.
   * @throws NS_E_TEMPLATE_INVALID
   */
  async set(userId: string, raw: JsonObject, cameWith?: string): Promise<StoredTemplate> {
    const { isPublic, owner: _, userName: __, createdAt: ___, updatedAt: ____, cameWith: _____, ...rest } = raw
    // Clients send null for unset fields.
    const filled = Object.fromEntries(Object.entries(rest).filter(([, value]) => value !== null))
    const template = this.#places.sealedIn(userId, normaliseTemplate(filled, 'the template'))
    const [all, key] = [await this.#byKey(), keyOf(userId, template.id)]
    const earlier = all.get(key)
    const others = [...all.values()].filter(other => other.owner === userId && other !== earlier)
    if (others.length >= MAX_TEMPLATES || memoryOf([template, ...others]) > LIMITS.templateBytes)
      throw new NightshiftError(
        'NS_E_TOO_LARGE',
        `a user may have ${MAX_TEMPLATES} templates, and ${LIMITS.templateBytes / 1024 ** 2} MiB of them`,
        { remedy: 'delete some, or make them shorter' }
      )
    const now = this.#clock.now()
    const stored: StoredTemplate = {
      ...template,
      owner: userId,
      ...(cameWith === undefined ? {} : { cameWith }),
      isPublic: typeof isPublic === 'boolean' ? isPublic : (earlier?.isPublic ?? false),
      publicSince: earlier?.isPublic === true ? earlier.publicSince : now,
      createdAt: earlier?.createdAt ?? now,
      updatedAt: now
    }
    await this.#store.batch([TEMPLATES.put(key, stored)])
    all.set(key, compacted(stored))
    return stored
  }

  /**
   * Stores the template bundled with a block, unless it would shadow one from elsewhere. A malicious author could pick
   * the id to run their app, on their machines, with a private job's data.
   * @returns whether it was stored
   */
  async setBundled(userId: string, template: Template, block: string): Promise<boolean> {
    const resolved = (await this.list(userId)).find(({ id }) => id === template.id)
    if (resolved !== undefined && [userId, OWNER].includes(resolved.owner) && resolved.cameWith !== block) return false
    await this.set(userId, template, block)
    return true
  }

  async all(): Promise<readonly StoredTemplate[]> {
    return [...(await this.#byKey())].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, template]) => template)
  }

  async #byKey(): Promise<Map<string, StoredTemplate>> {
    return await (this.#stored ??= templatesIn(this.#store).catch((error: unknown) => {
      this.#stored = undefined
      throw error
    }))
  }

  /**
   * The templates visible to a user, one per id. Precedence: their own, the owner's public one, then the one that has
   * been public longest, so that no member can shadow an existing template.
   *
   * Other members' data locations and payment settings are stripped, since they could exfiltrate results and secrets
   * or overspend. Credentials are kept only for the template's own user.
   */
  async list(userId: string): Promise<readonly StoredTemplate[]> {
    const all = await this.all()
    const open = all.filter(({ owner, isPublic }) => isPublic && owner !== userId)
    const ofMembers = open.filter(({ owner }) => owner !== OWNER).sort((a, b) => a.publicSince - b.publicSince)
    const resolved = new Map<string, StoredTemplate>()
    for (const template of [
      ...all.filter(({ owner }) => owner === userId),
      ...open.filter(({ owner }) => owner === OWNER).map(withoutKeys),
      ...ofMembers.map(sanitized)
    ])
      if (!resolved.has(template.id)) resolved.set(template.id, template)
    return [...resolved.values()]
  }

  /** @throws NS_E_TEMPLATE_INVALID if the user sees no template with this id */
  async get(userId: string, id: string): Promise<StoredTemplate> {
    const found = (await this.list(userId)).find(template => template.id === id)
    if (found !== undefined) return found
    throw new NightshiftError('NS_E_TEMPLATE_INVALID', `there is no template ${id}`, {
      remedy: '"nightshift template list" shows all templates; "nightshift app push" adds that of an app'
    })
  }

  async delete(userId: string, id: string): Promise<void> {
    const [all, key] = [await this.#byKey(), keyOf(userId, id)]
    if (!all.has(key)) throw new NightshiftError('NS_E_TEMPLATE_INVALID', `${userId} has no template ${id}`)
    await this.#store.batch([TEMPLATES.delete(key)])
    all.delete(key)
  }
}

function withoutKeys({ dataSource, dataDestination, ...rest }: StoredTemplate): StoredTemplate {
  const open = ({ params = {}, ...location }: DataLocation): DataLocation => {
    const { accessKey: _, sealedKey: __, ...others } = params
    return { ...location, params: others }
  }
  return {
    ...rest,
    ...(dataSource === undefined ? {} : { dataSource: open(dataSource) }),
    ...(dataDestination === undefined ? {} : { dataDestination: open(dataDestination) })
  }
}

/** Also drops custom fields: a numeric key like "3000" makes each copy allocate that many elements. */
function sanitized(template: StoredTemplate): StoredTemplate {
  const { id, description, app, partitioner, assembler, params, config } = template
  const { owner, isPublic, publicSince, createdAt, updatedAt } = template
  return {
    ...{ id, description, app, partitioner, assembler, params, config: withoutMoney(config) },
    ...{ owner, isPublic, publicSince, createdAt, updatedAt }
  }
}

/** Matches the key as read back from the database, which replaces lone surrogates. */
const keyOf = (userId: string, id: string): string => `${userId}/${id}`.toWellFormed()

async function templatesIn(store: Store): Promise<Map<string, StoredTemplate>> {
  const all = new Map<string, StoredTemplate>()
  for await (const [key, template] of TEMPLATES.entries(store)) all.set(key, template)
  return all
}
