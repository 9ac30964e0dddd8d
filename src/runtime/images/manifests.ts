import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import { isTooDeep } from '../../util/json-memory.ts'

/** Maximum size of a manifest, index or config. */
export const MAX_DOCUMENT_BYTES = LIMITS.imageDocumentBytes

const Digest = Type.String({ pattern: '^sha256:[0-9a-f]{64}$' })

const Descriptor = Type.Object({
  mediaType: Type.Optional(Type.String({ maxLength: 256 })),
  digest: Digest,
  size: Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER }),
  platform: Type.Optional(
    Type.Object({ architecture: Type.String(), os: Type.String(), variant: Type.Optional(Type.String()) })
  )
})

const ManifestSchema = Type.Object({
  config: Descriptor,
  layers: Type.Array(Descriptor, { minItems: 1, maxItems: 256 })
})

const IndexSchema = Type.Object({ manifests: Type.Array(Descriptor, { minItems: 1, maxItems: 1024 }) })

const ConfigSchema = Type.Object({
  architecture: Type.String({ pattern: '^[a-z0-9]{1,32}$' }),
  os: Type.String({ maxLength: 32 }),
  rootfs: Type.Object({ diff_ids: Type.Array(Digest, { minItems: 1, maxItems: 256 }) }),
  /** container runtime settings */
  config: Type.Optional(Type.Unknown())
})

export type ManifestDocument = Static<typeof ManifestSchema>

type IndexDocument = Static<typeof IndexSchema>

type ConfigDocument = Omit<Static<typeof ConfigSchema>, 'config'>

type Document =
  | { readonly kind: 'manifest'; readonly manifest: ManifestDocument }
  | { readonly kind: 'index'; readonly index: IndexDocument }

/** Reads an OCI or Docker manifest, or an index of several. Throws NS_E_IMAGE. */
export function parseDocument(bytes: Uint8Array, what: string): Document {
  const value = parseJson(bytes, what)
  if (Value.Check(IndexSchema, value))
    return { kind: 'index', index: { manifests: value.manifests.map(trimDescriptor) } }
  if (Value.Check(ManifestSchema, value))
    return {
      kind: 'manifest',
      manifest: { config: trimDescriptor(value.config), layers: value.layers.map(trimDescriptor) }
    }
  throw new NightshiftError(
    'NS_E_IMAGE',
    `${what} is not an image manifest this version knows (OCI, or Docker schema 2)`
  )
}

/** Keeps only the fields we use. Others could occupy 20 times the document size in memory during a pull. */
function trimDescriptor({ digest, size, platform }: Static<typeof Descriptor>): Static<typeof Descriptor> {
  if (platform === undefined) return { digest, size }
  const { architecture, os, variant } = platform
  return { digest, size, platform: { architecture, os, variant: variant?.slice(0, 16) } }
}

function settingsWithinLimits(config: unknown): boolean {
  if (typeof config !== 'object' || config === null) return true
  if (isTooDeep(config) || JSON.stringify(config).length > LIMITS.imageSettingsChars) return false
  const { Env, Labels, Volumes } = config as { Env?: unknown; Labels?: unknown; Volumes?: unknown }
  return [Env, Labels, Volumes].flatMap(part => Object.keys(part ?? {})).length <= LIMITS.imageSettings
}

/** Reads an image's config. Throws NS_E_IMAGE, also when the image is not for Linux. */
export function parseConfig(bytes: Uint8Array, what: string): ConfigDocument {
  const value = parseJson(bytes, what)
  if (!Value.Check(ConfigSchema, value)) {
    const { path = '', message = '' } = Value.Errors(ConfigSchema, value).First() ?? {}
    throw new NightshiftError('NS_E_IMAGE', `the config of ${what} is malformed: ${path} ${message}`)
  }
  if (value.os !== 'linux')
    throw new NightshiftError('NS_E_IMAGE', `${what} is an image for ${value.os}; only Linux images can run`)
  if (!settingsWithinLimits(value.config))
    throw new NightshiftError('NS_E_IMAGE', `${what} has too many variables, labels and volumes`)
  // Drop unused fields to bound memory.
  return { architecture: value.architecture, os: value.os, rootfs: { diff_ids: value.rootfs.diff_ids } }
}

/** The digest of the manifest for an architecture, at its lowest CPU level; undefined when the index has none. */
export function manifestFor(index: IndexDocument, architecture: string): string | undefined {
  return index.manifests
    .filter(({ platform }) => platform?.os === 'linux' && platform.architecture === architecture)
    .sort((a, b) => (a.platform?.variant ?? '').localeCompare(b.platform?.variant ?? '', 'en'))[0]?.digest
}

function parseJson(bytes: Uint8Array, what: string): unknown {
  if (bytes.byteLength > MAX_DOCUMENT_BYTES)
    throw new NightshiftError(
      'NS_E_IMAGE',
      `a document of ${what} has ${bytes.byteLength} bytes, ${MAX_DOCUMENT_BYTES} are allowed`
    )
  try {
    return JSON.parse(Buffer.from(bytes).toString('utf8')) as unknown
  } catch (error) {
    throw new NightshiftError('NS_E_IMAGE', `a document of ${what} is not JSON`, { cause: error })
  }
}
