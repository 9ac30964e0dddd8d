// Assets are named, read-only file trees, such as a model's weights. They and image layers travel in pieces.
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from './errors.ts'
import { closed, Count, Sha256 } from './files.ts'
import { LIMITS } from './limits.ts'

/** Part of the stored format: a version is the hash of a listing, which has the hash of each piece. */
export const PIECE_BYTES = 4 * 1024 ** 2

/** Where an app finds its assets, each in the directory of its slot. */
export const ASSETS_DIR = '/extra/assets'
/** The slot of the models of a recipe. A user's slot has no dot. */
export const IMAGE_MODELS_SLOT = 'image.models'

const SLOT = '[A-Za-z0-9_-]{1,64}'
const NAME = '[A-Za-z0-9][A-Za-z0-9_.-]{0,63}'
const SLOT_PATTERN = new RegExp(`^${SLOT}$`)
export const AssetName = Type.String({ pattern: `^${NAME}$` })
export const ASSET_REFERENCE = new RegExp(`^(${NAME}(@[0-9a-f]{8,64}|@latest)?|sha256:[0-9a-f]{8,64})$`)
/** Before OWNER/NAME, in the source of an asset. */
export const HUB_PREFIX = 'hf:'

/** In a request that is only checked: a directory that the client has yet to push, and a remote source. */
export const UNSENT_ASSET = `sha256:${'0'.repeat(64)}`
export const UNPULLED_ASSET = `sha256:${'f'.repeat(64)}`

export const AssetChoicesSchema = Type.Record(
  Type.String({ pattern: SLOT_PATTERN.source }),
  Type.String({ pattern: ASSET_REFERENCE.source }),
  {
    ...closed,
    maxProperties: LIMITS.assetsPerApp,
    description: 'by directory below ASSETS_DIR: NAME, NAME@VERSION or sha256:VERSION'
  }
)
export type AssetChoices = Readonly<Static<typeof AssetChoicesSchema>>

/** What a request says about the assets of its app. */
export const ASSET_REQUEST = {
  assets: Type.Optional(AssetChoicesSchema),
  shareAssets: Type.Optional(Type.Boolean({ description: 'untrusted workers may get assets that are not public' }))
}
export interface AssetRequest {
  readonly assets?: AssetChoices | undefined
  readonly shareAssets?: boolean | undefined
}

const ListedFileSchema = Type.Object(
  { path: Type.String({ minLength: 1, maxLength: 1024 }), size: Count, pieces: Type.Array(Sha256) },
  closed
)
export const ListingSchema = Type.Object(
  { files: Type.Array(ListedFileSchema, { minItems: 1, maxItems: LIMITS.assetFiles }) },
  closed
)
export interface ListedFile {
  readonly path: string
  readonly size: number
  /** hex SHA-256 of each */
  readonly pieces: readonly string[]
}

export const ListingRefSchema = Type.Object(
  { sha256: Sha256, size: Type.Integer({ minimum: 1, maximum: LIMITS.assetListingBytes }) },
  closed
)

/** A file whose path begins with `prefix` is at `url` followed by the rest of its path. */
export const OriginsSchema = Type.Array(
  Type.Object(
    { prefix: Type.String({ maxLength: 1024 }), url: Type.String({ pattern: '^https://', maxLength: 2048 }) },
    closed
  ),
  { maxItems: 16 }
)
export type Origins = Static<typeof OriginsSchema>

/** One version of an asset, as a job pins it. The hash of its listing is the version. */
export const AssetRefSchema = Type.Object(
  {
    label: Type.String({ maxLength: 256 }),
    listing: ListingRefSchema,
    /** equal files count once */
    bytes: Count,
    /** where anyone can get its files */
    origins: Type.Optional(OriginsSchema)
  },
  closed
)
export type AssetRef = Static<typeof AssetRefSchema>

export const PinnedAssetsSchema = Type.Record(
  Type.String({ pattern: `^(${SLOT}|${IMAGE_MODELS_SLOT.replace('.', '\\.')})$` }),
  AssetRefSchema,
  { ...closed, maxProperties: LIMITS.assetsPerApp + 1 }
)
/** by slot */
export type PinnedAssets = Readonly<Record<string, AssetRef>>

export const AssetViewSchema = Type.Object({
  name: Type.Optional(Type.String({ description: 'absent if a job or an image has pushed it for itself' })),
  label: Type.String({ description: 'its name, or else what it was pushed from' }),
  version: Type.String(),
  bytes: Type.Integer(),
  files: Type.Integer(),
  source: Type.String(),
  isPublic: Type.Boolean({ description: 'anyone can get it from its source' }),
  isCurrent: Type.Boolean({ description: 'its name means this version' }),
  pushedAt: Type.Number(),
  jobs: Type.Array(Type.String(), { description: 'ids of the jobs that still need it' })
})
export type AssetView = Readonly<Static<typeof AssetViewSchema>>

export function originUrl(origins: Origins | undefined, path: string): string | undefined {
  const origin = origins?.find(({ prefix }) => path.startsWith(prefix))
  return origin && origin.url + path.slice(origin.prefix.length).split('/').map(encodeURIComponent).join('/')
}

/** All that an app can tell of its assets: slots and versions, in a fixed order. */
export function assetVersions(assets: PinnedAssets = {}): readonly (readonly [slot: string, version: string])[] {
  return Object.keys(assets)
    .sort()
    .map(slot => [slot, assets[slot]?.listing.sha256 ?? ''])
}

/** What a request would name to get these very versions. */
export function pinnedChoices(assets: PinnedAssets | undefined): AssetChoices | undefined {
  return assets && Object.fromEntries(assetVersions(assets).map(([slot, version]) => [slot, `sha256:${version}`]))
}

export function assetBytes(assets: PinnedAssets = {}): number {
  const sizes = new Map(Object.values(assets).map(({ listing, bytes }) => [listing.sha256, bytes]))
  return [...sizes.values()].reduce((sum, bytes) => sum + bytes, 0)
}

/**
 * The assets that a manifest names. A value that is no object is some other tool's.
 * @throws NS_E_MANIFEST_INVALID
 */
export function assetsNamedBy({ name, assets }: { readonly name: string; readonly assets?: unknown }): AssetChoices {
  if (typeof assets !== 'object' || assets === null || Array.isArray(assets)) return {}
  if (Value.Check(AssetChoicesSchema, assets)) return assets
  throw new NightshiftError('NS_E_MANIFEST_INVALID', `"assets" of ${name} does not name assets`, {
    remedy:
      `write it like {"model": "t5"}, with up to ${LIMITS.assetsPerApp} entries; ` +
      '"nightshift asset push t5 SOURCE" gives a directory or a model such a name'
  })
}

/**
 * An app that has slots would ignore any other, and run with the asset that the user meant to replace.
 * @param known what the app gets anyway
 * @throws NS_E_USAGE
 */
export function requireKnownSlots(app: string, known: object, given: object = {}): void {
  const slots = Object.keys(known).filter(slot => slot !== IMAGE_MODELS_SLOT)
  const unknown = Object.keys(given).find(slot => !slots.includes(slot))
  if (slots.length === 0 || unknown === undefined) return
  throw new NightshiftError('NS_E_USAGE', `${app} has no slot ${unknown} for an asset`, {
    remedy: `use ${slots.join(' or ')}, or add ${unknown} to "assets" in its manifest.json`
  })
}

export function noAssetsOn({ name, platform }: { readonly name: string; readonly platform: string }): NightshiftError {
  return new NightshiftError('NS_E_PLATFORM', `${name} runs on ${platform}, which has no assets`, {
    remedy: 'put the files into its directory app/, or use the platform "docker" or "host", without --allow-wasm'
  })
}

/** By slot: the name of an asset, a path that has a `/` or begins with `.`, `hf:OWNER/NAME`, a URL or a bucket. */
export type AssetSources = Readonly<Record<string, string>>

/** Parses the values of `--asset`. */
export function parseAssetOptions(values: readonly string[] | undefined): AssetSources | undefined {
  if (values === undefined || values.length === 0) return undefined
  const sources = new Map<string, string>()
  for (const value of values) {
    const [, slot = '', source = ''] = /^([^=]*)=(.+)$/s.exec(value) ?? []
    if (!SLOT_PATTERN.test(slot) || sources.has(slot))
      throw new NightshiftError(
        'NS_E_USAGE',
        `--asset ${value} ${sources.has(slot) ? 'repeats a slot' : 'names no slot'}`,
        { remedy: 'write it like --asset model=t5 or --asset model=./checkpoint; the app then reads $ASSETS_DIR/model' }
      )
    sources.set(slot, source)
  }
  return Object.fromEntries(sources)
}
