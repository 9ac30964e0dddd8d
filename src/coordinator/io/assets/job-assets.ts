// The assets of jobs: pinning versions at the start, mounting them for the coordinator's own runs, and damage.
import {
  type AssetRef,
  type AssetRequest,
  assetsNamedBy,
  assetVersions,
  noAssetsOn,
  type PinnedAssets,
  requireKnownSlots,
  UNPULLED_ASSET,
  UNSENT_ASSET
} from '../../../model/asset.ts'
import { type Block, hasShell } from '../../../model/block.ts'
import { errorView, NightshiftError } from '../../../model/errors.ts'
import type { JobSpec } from '../../../model/job.ts'
import { calendarOf } from '../../../model/services.ts'
import { jobFinal } from '../../../model/states.ts'
import type { Task } from '../../../model/task.ts'
import type { JobRecord } from '../../job-state.ts'
import { assetsOf, specOfApp } from '../../scheduling/task.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { blocksOf } from '../job-images.ts'

export interface Pinning extends AssetRequest {
  readonly user: string
  readonly trust: JobSpec['config']['trust']
  /** the block that this one replaces in a job: what its manifest names alike keeps its version */
  readonly before?: Block
  /** the request is only checked */
  readonly isDraft?: boolean
}

/**
 * A block with the current versions of the assets that its manifest and the request name.
 * @throws NS_E_ASSET, NS_E_ASSET_PRIVATE, NS_E_PLATFORM, NS_E_USAGE
 */
export async function withPinnedAssets(io: CoordinatorIo, block: Block, pinning: Pinning): Promise<Block> {
  const { manifest } = block
  const named = assetsNamedBy(manifest)
  const namedBefore = pinning.before === undefined ? {} : assetsNamedBy(pinning.before.manifest)
  const kept = Object.entries(pinning.before?.assets ?? {}).filter(([slot]) => named[slot] === namedBefore[slot])
  requireKnownSlots(manifest.name, { ...named, ...Object.fromEntries(kept) }, pinning.assets)
  const unchanged = new Set(kept.map(([slot]) => slot))
  const wanted = {
    ...Object.fromEntries(Object.entries(named).filter(([slot]) => !unchanged.has(slot))),
    ...pinning.assets
  }
  if (kept.length + Object.keys(wanted).length === 0) return block
  if (!hasShell(manifest.platform)) throw noAssetsOn(manifest)
  const pinned = [...kept]
  for (const [slot, reference] of Object.entries(wanted)) {
    // only a pull shows whether it is public
    if (pinning.isDraft === true && reference === UNPULLED_ASSET) continue
    const record =
      pinning.isDraft === true && reference === UNSENT_ASSET ? undefined : io.assets.find(pinning.user, reference)
    if (record?.isPublic !== true && manifest.type === 'app') requireSharing(io, pinning, record?.ref.label ?? slot)
    if (record === undefined || pinning.isDraft === true) continue
    await requireIntact(io, record.ref)
    pinned.push([slot, record.ref])
  }
  // the order of the slots must not change the hash of the task's specification
  return { ...block, assets: Object.fromEntries(pinned.toSorted(([a], [b]) => (a < b ? -1 : Number(a > b)))) }
}

function requireSharing({ state: { config } }: CoordinatorIo, { trust, shareAssets }: Pinning, label: string): void {
  const staysWithTrusted =
    trust === 'private' || trust === 'local' || config.ownOnly === true || config.isPrivate === true
  if (staysWithTrusted || shareAssets === true) return
  throw new NightshiftError(
    'NS_E_ASSET_PRIVATE',
    `the asset ${label} is not public, and any worker that runs this job would get its files`
  )
}

/**
 * Reads an asset once after each start, and again after something has written to it.
 * @throws NS_E_ASSET
 */
export async function requireIntact(io: CoordinatorIo, { listing, label }: AssetRef) {
  const found = io.assets.version(listing.sha256)
  if (found === undefined) throw damagedAsset(label)
  const { store, tree } = found
  tree.touch(calendarOf(io.clock).date())
  for (const file of tree.files) await file.doubtIfChanged()
  if (!tree.isReady) await store.gather(tree, new AbortController().signal)
  if (!tree.isReady) throw damagedAsset(label)
  return tree
}

function damagedAsset(label: string): NightshiftError {
  return new NightshiftError('NS_E_ASSET', `the coordinator's copy of the asset ${label} is damaged or gone`, {
    remedy:
      'push it again, which sends only what is missing; a job that it has failed goes on with "nightshift job retry"'
  })
}

/** Fails the jobs that cannot go on without this version. */
export function failJobsOf(io: CoordinatorIo, version: string): void {
  for (const { record } of io.state.unfinishedJobs) {
    const asset = assetsOfJob(record).find(({ listing }) => listing.sha256 === version)
    if (asset !== undefined)
      io.post({ kind: 'step-failed', jobId: record.id, error: errorView(damagedAsset(asset.label)) })
  }
}

/** For a run on the coordinator, which uses the stored files themselves. */
export async function taskAssets(io: CoordinatorIo, assets: PinnedAssets | undefined): Promise<Task['assets']> {
  if (assets === undefined) return undefined
  const trees = await Array.fromAsync(Object.entries(assets), async ([slot, asset]) => {
    const tree = await requireIntact(io, asset).catch((error: unknown) => {
      failJobsOf(io, asset.listing.sha256)
      throw error
    })
    return { slot, tree }
  })
  return {
    key: [assetVersions(assets), trees.map(({ tree }) => tree.generation)].join(),
    files: trees.flatMap(({ slot, tree }) => tree.inputFiles(slot))
  }
}

/** Those of its engines and of all its apps. */
export function assetsOfJob({ spec }: Pick<JobRecord, 'spec'>): readonly AssetRef[] {
  const earlier = (spec.earlier ?? []).map((_, index) => specOfApp(spec, index))
  return [spec, ...earlier].flatMap(it =>
    blocksOf(it).flatMap(block => Object.values(assetsOf(block, it.images) ?? {}))
  )
}

/** The jobs that can still run, by the versions that they need. */
export function jobsByVersion({ state }: Pick<CoordinatorIo, 'state'>): ReadonlyMap<string, readonly JobRecord[]> {
  const jobs = new Map<string, JobRecord[]>()
  for (const { record } of state.jobs.values()) {
    if (jobFinal(record)) continue
    for (const version of new Set(assetsOfJob(record).map(({ listing }) => listing.sha256)))
      jobs.getOrInsertComputed(version, () => []).push(record)
  }
  return jobs
}

/** The versions that jobs and images need. */
export async function versionsInUse(io: CoordinatorIo): Promise<ReadonlySet<string>> {
  const ofImages = (await io.images.list()).flatMap(({ image }) => image.models?.listing.sha256 ?? [])
  return new Set([...ofImages, ...jobsByVersion(io).keys()])
}
