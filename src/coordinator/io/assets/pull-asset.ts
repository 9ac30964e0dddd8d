// Makes an asset of a model on a hub, of a URL or of a bucket's objects. The coordinator downloads them.
import { hash, randomUUID } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { mkdir, open, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { readRemoteFile, withRemoteRetries } from '../../../data/sources/remote-stores.ts'
import { selectByPatterns } from '../../../fs/path-pattern.ts'
import { removeTree } from '../../../fs/remove-tree.ts'
import { locationOf } from '../../../model/address.ts'
import { HUB_PREFIX, type ListedFile } from '../../../model/asset.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { totalSize } from '../../../model/files.ts'
import { LIMITS } from '../../../model/limits.ts'
import { checkRelativePath } from '../../../model/paths.ts'
import { calendarOf } from '../../../model/services.ts'
import { isPublicHost } from '../../../network/network-guard.ts'
import { type HubSettings, hubSettings, ModelHub, requireModelName } from '../../../runtime/images/recipes/model-hub.ts'
import { requireAssetLimits } from '../../../storage/pieces/listing.ts'
import { hashPieces } from '../../../storage/pieces/piece-hashes.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import { inParallel } from '../../../util/in-parallel.ts'
import type { AssetRecord } from '../../tables.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import type { AssetDetails } from './asset-library.ts'

/** Below the assets' directory: files on their way. */
export const PULLS_DIR = 'pulls'
const CONCURRENCY = 4

export interface PullRequest {
  readonly name?: string | undefined
  readonly source: string
  readonly secretId?: string | undefined
  /** globs; default: all, and of a model the weights in one format */
  readonly files?: readonly string[] | undefined
  /** only from the coordinator's owner */
  readonly hub?: Partial<HubSettings> | undefined
}

interface Pull extends PullRequest {
  readonly user: string
  readonly signal: AbortSignal
  readonly onProgress: (bytes: number, total?: number) => void
}

interface Downloaded {
  readonly files: readonly (ListedFile & { readonly hostPath?: string })[]
  readonly details: Omit<AssetDetails, 'name'>
}

/** One pull of a user at a time, since two may download to the same file. */
export async function pullAsset(io: CoordinatorIo, pull: Pull): Promise<AssetRecord> {
  const { user, source, name, signal } = pull
  const dir = join(io.assets.dir, PULLS_DIR, hash('sha256', `${user} ${source}`))
  await mkdir(dir, { recursive: true, mode: 0o700 })
  const isModel = source.startsWith(HUB_PREFIX)
  const { files, details } = await (isModel ? fromHub : fromLocation)(io, pull, dir).catch(async (error: unknown) => {
    // only a hub's hashes show that a later download continues the same file
    if (!isModel) await removeTree(dir)
    throw error
  })
  const hostPaths = new Map(files.map(({ path, hostPath }) => [path, hostPath]))
  const tree = await io.assets.begin(user, files, async (_store, { entries }) => {
    for (const { path, file } of entries) {
      const hostPath = hostPaths.get(path)
      if (hostPath !== undefined && !file.isReady) await file.adopt(hostPath)
    }
  })
  await removeTree(dir)
  return await io.assets.commit(user, tree, { ...details, name }, signal)
}

async function fromHub(io: CoordinatorIo, pull: Pull, dir: string): Promise<Downloaded> {
  const { user, signal, onProgress } = pull
  const name = pull.source.slice(HUB_PREFIX.length)
  requireModelName(name)
  // the coordinator's own token is its owner's, and for its own hub
  const { endpoint, token } = hubSettings()
  const isOwner = user === io.state.config.user
  const given = isOwner ? pull.hub : undefined
  const ownToken = isOwner && (given?.endpoint ?? endpoint) === endpoint ? token : ''
  const settings = { endpoint: given?.endpoint ?? endpoint, token: given?.token ?? ownToken }
  const hub = new ModelHub({ signal, settings, code: 'NS_E_ASSET' })
  const model = await hub.resolve(name, pull.files)
  requireAssetLimits(model.files)
  const known = await filesByHubHash(io, user, signal)
  const wanted = [...new Map(model.files.filter(it => !known.has(it.hash)).map(it => [it.hash, it])).values()]
  const total = totalSize(wanted)
  await io.assets.requireSpace(total - (await bytesIn(dir)))
  let done = 0
  for (const file of wanted) {
    const hostPath = join(dir, file.hash)
    await hub.download(file, hostPath, bytes => onProgress((done += bytes), total))
    known.set(file.hash, await describe(file.path, hostPath, signal))
  }
  const origin = await hub.publicOrigin(model)
  return {
    files: model.files.map(({ path, hash: hubHash }) => ({ ...(known.get(hubHash) as ListedFile), path })),
    details: {
      source: `${HUB_PREFIX}${name.split('@')[0]}@${model.commit}`,
      hubHashes: model.files.map(({ path, hash: hubHash }) => [path, hubHash]),
      ...(origin !== undefined && { isPublic: true, origins: [{ prefix: '', url: origin }] })
    }
  }
}

/** The intact files of the user's earlier pulls. */
async function filesByHubHash({ assets }: CoordinatorIo, user: string, signal: AbortSignal) {
  const files = new Map<string, Downloaded['files'][number]>()
  for (const record of assets.recordsOf(user)) {
    const hashes = new Map(record.hubHashes)
    for (const { file, ...listed } of hashes.size === 0 ? [] : (assets.treeOf(record)?.entries ?? [])) {
      signal.throwIfAborted()
      await file.doubtIfChanged()
      if (file.presentBytes === file.size && !file.isSuspect) files.set(hashes.get(listed.path) ?? '', listed)
    }
  }
  return files
}

async function fromLocation(io: CoordinatorIo, pull: Pull, dir: string): Promise<Downloaded> {
  const { user, source, secretId, signal, onProgress } = pull
  const location = locationOf(source, secretId)
  if (location === undefined)
    throw new NightshiftError('NS_E_ASSET', `${source} is neither a model on a hub, nor a URL or a bucket`, {
      remedy: 'write it like hf:OWNER/NAME, https://HOST/FILE or s3://BUCKET/PATH; a client uploads local files'
    })
  const { store, name } = await io.openLocation(user, location)
  const context = { code: 'NS_E_INPUT_UNREADABLE', what: `${name} could not be read`, signal } as const
  const noSuch = (what: string): Error => new NightshiftError('NS_E_INPUT_UNREADABLE', `${name} has no ${what}`)
  const all = await withRemoteRetries(async () => await store.list(signal), context)
  const listed = selectByPatterns(all, pull.files, pattern => noSuch(`file ${pattern}`))
  if (listed.length === 0) throw noSuch('files')
  const sizes = listed.map(({ size = 0 }) => ({ size }))
  requireAssetLimits(sizes)
  await io.assets.requireSpace(totalSize(sizes))
  let done = 0
  const files = await inParallel(listed, CONCURRENCY, signal, async (file, stop) => {
    const hostPath = join(dir, randomUUID())
    const counted = async function* (): AsyncGenerator<Uint8Array> {
      for await (const bytes of readRemoteFile(file, stop)) {
        // a server need not say the size
        requireAssetLimits([{ size: (done += bytes.length) }])
        await io.reserve.admit(bytes.length)
        onProgress(done, totalSize(sizes) || undefined)
        yield bytes
      }
    }
    await pipeline(counted, createWriteStream(hostPath, { mode: 0o600 }), { signal: stop })
    return await describe(checkRelativePath(file.path), hostPath, stop)
  })
  const isPublic = secretId === undefined && (await isPublicUrl(source))
  const origins = files.map(({ path }) => ({ prefix: path, url: source }))
  return { files, details: { source: name, ...(isPublic && { isPublic, origins }) } }
}

/** A query may be a signature, which is a credential. */
async function isPublicUrl(source: string): Promise<boolean> {
  const url = URL.parse(source)
  if (url?.protocol !== 'https:' || !source.startsWith('https://') || source.length > 2048) return false
  return url.search + url.username + url.password === '' && (await isPublicHost(url.hostname))
}

async function describe(path: string, hostPath: string, signal: AbortSignal): Promise<Downloaded['files'][number]> {
  await using file = await open(hostPath)
  const { size } = await file.stat()
  return { path, size, hostPath, pieces: await hashPieces(file, size, { signal }) }
}

async function bytesIn(dir: string): Promise<number> {
  return totalSize(await Array.fromAsync(await readdir(dir), async name => await stat(join(dir, name))))
}

/** Removes the files of pulls that nobody has continued. */
export async function removeAbandonedPulls({ assets, clock }: CoordinatorIo): Promise<void> {
  const parent = join(assets.dir, PULLS_DIR)
  const isOld = async (path: string): Promise<boolean> =>
    calendarOf(clock).ageOf((await stat(path).catch(ignoreMissing))?.mtimeMs ?? 0) > LIMITS.unnamedAssetIdleMs
  for (const pull of (await readdir(parent).catch(ignoreMissing)) ?? []) {
    const dir = join(parent, pull)
    const files = ((await readdir(dir).catch(ignoreMissing)) ?? []).map(name => join(dir, name))
    if ((await Array.fromAsync([dir, ...files], isOld)).every(Boolean)) await removeTree(dir)
  }
}
