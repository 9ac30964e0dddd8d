import { existsSync } from 'node:fs'
import { basename, resolve } from 'node:path'
import { locationOf } from '../../model/address.ts'
import {
  ASSET_REFERENCE,
  type AssetChoices,
  type AssetRef,
  type AssetSources,
  type AssetView,
  HUB_PREFIX,
  UNPULLED_ASSET,
  UNSENT_ASSET
} from '../../model/asset.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { ApiClient } from '../client/api-client.ts'
import { followPull } from '../client/pull-progress.ts'
import type { Frontend } from '../frontend.ts'
import { listLocalSource, readLocalSource, type SourceOptions } from './local-source.ts'
import { ASSETS_PATH, uploadTree } from './upload-tree.ts'
import { LentCopies } from './lent-copies.ts'

export interface AssetPushOptions extends SourceOptions {
  /** the stored secret for a URL or a bucket */
  readonly secret?: string | undefined
  readonly signal?: AbortSignal | undefined
}

export const isRemoteSource = (source: string): boolean =>
  source.startsWith(HUB_PREFIX) || locationOf(source) !== undefined

/**
 * Makes a version of a file, a directory, a model on a hub, a URL or a bucket's objects.
 * @param name without one, the version stays only while jobs use it
 */
export async function pushAsset(
  frontend: Frontend,
  client: ApiClient,
  name: string | undefined,
  source: string,
  { secret, signal = new AbortController().signal, ...options }: AssetPushOptions = {}
): Promise<AssetView> {
  if (name !== undefined && (!ASSET_REFERENCE.test(name) || /[@:]/.test(name)))
    throw new NightshiftError('NS_E_USAGE', `${JSON.stringify(name)} cannot be the name of an asset`, {
      remedy: 'give the name first, then the source; a name has up to 64 ASCII letters, digits, "_", "." and "-"'
    })
  if (isRemoteSource(source)) {
    const body = { name, source, secretId: secret, files: options.files, hub: hubSettingsFor(client) }
    // a URL may have a password or a signature
    const what = `getting the asset ${name ?? (source.startsWith(HUB_PREFIX) ? source : 'from its address')}`
    return await followPull<'asset', AssetView>(
      frontend,
      client,
      { path: `${ASSETS_PATH}/pull`, body, what, key: 'asset' },
      signal
    )
  }
  await using copies = client.dataDir === undefined ? undefined : new LentCopies(client.dataDir)
  const files = await readLocalSource(frontend, source, { ...options, signal, copies })
  const label = basename(resolve(source)) || source
  const version = await uploadTree(client, files, { frontend, what: `the asset ${name ?? label}`, signal, copies })
  return await client.within(signal).post(ASSETS_PATH, { name, version, label })
}

/** The user's hub and token go only to the user's own coordinator. */
function hubSettingsFor({ isElsewhere }: ApiClient): object | undefined {
  if (isElsewhere) return undefined
  return { endpoint: process.env['HF_ENDPOINT'] || undefined, token: process.env['HF_TOKEN'] || undefined }
}

/**
 * Whether a source names a pushed asset.
 * @throws NS_E_USAGE if it could also mean a path here, since either guess might run the wrong model
 */
export function isPushedAsset(source: string): boolean {
  if (!ASSET_REFERENCE.test(source)) return false
  if (/[@:]/.test(source) || !existsSync(source)) return true
  throw new NightshiftError('NS_E_USAGE', `${source} may mean an asset, or what has that name in this directory`, {
    remedy: `write ./${source} for the path, or ${source}@latest for the asset`
  })
}

/** A job's assets as its request is checked, before any upload. */
export async function draftAssets(sources: AssetSources, options: SourceOptions): Promise<AssetChoices> {
  const drafts = await Array.fromAsync(Object.entries(sources), async ([slot, source]) => {
    if (isPushedAsset(source)) return [slot, source] as const
    if (isRemoteSource(source)) return [slot, UNPULLED_ASSET] as const
    await listLocalSource(source, options)
    return [slot, UNSENT_ASSET] as const
  })
  return Object.fromEntries(drafts)
}

/** Pushes the sources that are not assets yet. */
export async function pushSources(
  frontend: Frontend,
  client: ApiClient,
  sources: AssetSources,
  options: AssetPushOptions
): Promise<AssetChoices> {
  const choices = await Array.fromAsync(Object.entries(sources), async ([slot, source]) => {
    if (isPushedAsset(source)) return [slot, source] as const
    const { version } = await pushAsset(frontend, client, undefined, source, options)
    return [slot, `sha256:${version}`] as const
  })
  return Object.fromEntries(choices)
}

/**
 * Sends a request. If untrusted workers would get a private asset, asks the user and sends it again.
 * @returns whether the assets may be shared
 */
export async function withSharingApproval<T>(
  frontend: Frontend,
  shareAssets: boolean | undefined,
  send: (shareAssets: boolean | undefined) => Promise<T>
): Promise<{ readonly reply: T; readonly shareAssets: boolean | undefined }> {
  try {
    return { reply: await send(shareAssets), shareAssets }
  } catch (error) {
    if (!(error instanceof NightshiftError) || error.code !== 'NS_E_ASSET_PRIVATE') throw error
    if ((await frontend.confirm(`${error.message}. Share the job's assets with untrusted workers?`)) !== true)
      throw error
    return { reply: await send(true), shareAssets: true }
  }
}

/** The versions that these names mean now, for several jobs that must all have the same. */
export async function pinVersions(client: ApiClient, choices: AssetChoices): Promise<AssetChoices> {
  const pinned = await Array.fromAsync(Object.entries(choices), async ([slot, reference]) => {
    const { listing } = await client.get<AssetRef>(`${ASSETS_PATH}/${encodeURIComponent(reference)}`)
    return [slot, `sha256:${listing.sha256}`] as const
  })
  return Object.fromEntries(pinned)
}
