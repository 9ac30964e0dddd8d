import { type Static, Type } from '@sinclair/typebox'
import { sha256Hex } from '#crypto'
import { architecture } from '#system'
import { closed, Sha256 } from './files.ts'
import type { ToolNeeds } from './machine-tools.ts'
import type { Reason } from './reasons.ts'
import type { GpuAccess } from './gpu.ts'
import { AssetRefSchema, ListingRefSchema } from './asset.ts'

export interface Gpu {
  readonly model: string
  /** 0 when unknown */
  readonly vramMiB: number
  /** version of its driver, where it is known */
  readonly driver?: string
  /** why no task can use it */
  readonly unusable?: string
  /** stands for an unknown number of GPUs whose driver did not answer in time */
  readonly isUnanswered?: true
  readonly access?: GpuAccess
}

export function isLendable({ driver, unusable }: Gpu): boolean {
  return driver !== undefined && unusable === undefined
}

/** The resources of this machine, or of the container that this process runs in. */
export interface Hardware {
  /** logical cores; a fraction where the process has a quota */
  readonly cores: number
  readonly cpuModel: string
  /** as Node names it, e.g. `x64`, `arm64` */
  readonly arch: string
  /** as Node names it, e.g. `linux`, `darwin` */
  readonly platform: string
  readonly memoryMiB: number
  readonly memoryAvailableMiB: number
  /** free space on the data directory's file system */
  readonly diskFreeMiB: number
  readonly gpus: readonly Gpu[]
}

export interface AddressReach {
  readonly address: string
  /** 'unknown' when no peer could try it */
  readonly dialable: boolean | 'unknown'
  /** the last peer that tried */
  readonly by: string
  /** human-readable probe result */
  readonly reason: string
}

/** Whether other peers can dial this node. */
export interface Reachability {
  /** true when one address or more can be dialled, false when none can, 'unknown' before any peer has tried */
  readonly dialable: boolean | 'unknown'
  /** milliseconds since the epoch; absent before the first answer */
  readonly checkedAt?: number
  readonly addresses: readonly AddressReach[]
  /** the relay through which others reach this node, and the end of its reservation, milliseconds since the epoch */
  readonly relay?: { readonly peer: string; readonly expires: number }
  /** recent sightings of two workers with one key; absent if there are none */
  readonly duplicates?: readonly DuplicateIdentity[]
}

export interface DuplicateIdentity {
  readonly peer: string
  /** when it was last seen, milliseconds since the epoch */
  readonly at: number
  readonly text: string
  readonly remedy: string
}

const MAX_NAME_CHARS = 40

/** Sanitizes an untrusted machine name for display. */
export function machineName(advertisedName: string): string {
  return advertisedName
    .normalize('NFKC')
    .replace(/[^\p{L}\p{N} ._-]+/gu, '')
    .trim()
    .slice(0, MAX_NAME_CHARS)
}

/** The offer of a worker, as the coordinator keeps it. */
export interface OfferView {
  readonly seq: number
  readonly slotsTotal: number
  readonly cores: number
  readonly memoryMiB: number
  readonly diskMiB: number
  readonly gpus: readonly string[]
  /** in the order of `gpus`; absent from workers that match GPUs by a single model only */
  readonly gpuMemory?: { readonly mib: readonly number[] }
  /** why the machine's GPUs or containers are not offered, in the worker's words */
  readonly whyNoGpus?: string
  readonly whyNoContainers?: string
  readonly platforms: readonly string[]
  readonly isolation: Isolation
  /** OCI runtimes containers can have here beside the engine's own */
  readonly runtimes: readonly string[]
  /** its containers see only the CPUs that a lease names */
  readonly pinsCpus?: boolean
  /** the unpaid work that it allows a new coordinator, in units */
  readonly baseCredit?: number
  /** containers may reach the internet through an egress filter */
  readonly egress: boolean
  /** price relative to the suggested tariff, per mille */
  readonly priceLevel: number
  readonly operator: string
  readonly cpuModel: string
  readonly arch: string
  /** empty if not advertised; see `numericClassOf` */
  readonly numericClass: string
  /** of recent blob transfers, bytes per second; 0 if unknown */
  readonly bandwidth: number
  /** benchmark of one core, 1000 for the reference machine; 0: unknown */
  readonly speed: number
  /** when the machine will stop working, by the receiver's clock; absent when it does not know */
  readonly freeUntil?: number
  /** by the receiver's clock */
  readonly validUntil: number
  /** why it takes no work now */
  readonly suspended?: Reason
}

/** The requirements of a job for its workers. */
export interface RequirementsView extends ToolNeeds {
  readonly platform: string
  readonly minCores: number
  readonly minMemoryMiB: number
  readonly minDiskMiB: number
  readonly gpus: readonly string[]
  readonly isolation: Isolation
  readonly network: string
  /** number of GPUs of any model, beside the named ones */
  readonly gpuCount: number
  /** as Node names it; empty for any */
  readonly arch: string
  /** further architectures that the image has a variant for */
  readonly variantArchs?: readonly string[]
  /** an OCI runtime; empty for the engine's own */
  readonly runtime: string
  /** name of the container image; empty where there is none */
  readonly image: string
  /** a lower bound of its unpacked size */
  readonly imageBytes?: number
}

/** An image blob as a registry serves it. */
const ImagePartSchema = Type.Object(
  {
    sha256: Sha256,
    size: Type.Integer({ minimum: 1, maximum: Number.MAX_SAFE_INTEGER }),
    /** of its pieces, in a job; a small part travels whole */
    listing: Type.Optional(ListingRefSchema)
  },
  closed
)

const ImageVariantSchema = Type.Object(
  {
    config: ImagePartSchema,
    /** lowest first */
    layers: Type.Array(ImagePartSchema, { minItems: 1, maxItems: 256 }),
    /** OCI name, e.g. `amd64` */
    architecture: Type.String({ pattern: '^[a-z0-9]{1,32}$' })
  },
  closed
)

/**
 * A container image, pinned to its content. The config contains the hash of every
 * unpacked layer, so its own hash identifies the whole image.
 */
export const ImageSchema = Type.Object(
  {
    /** normalised name, e.g. `docker.io/library/python:3.15-slim` */
    reference: Type.String({ minLength: 1, maxLength: 512 }),
    ...ImageVariantSchema.properties,
    /** true when a public registry has it; absent for private and local images */
    registry: Type.Optional(Type.Boolean()),
    /** a lower bound of its unpacked size, where the coordinator has measured it */
    unpackedBytes: Type.Optional(Type.Integer({ minimum: 0 })),
    /** the `models` of its recipe, which its symlink /models leads to */
    models: Type.Optional(AssetRefSchema),
    /** the same image for other architectures */
    variants: Type.Optional(Type.Array(ImageVariantSchema, { minItems: 1, maxItems: 8 }))
  },
  closed
)

export type ImagePart = Static<typeof ImagePartSchema>
export type Image = Static<typeof ImageSchema>
export type ImageVariant = Static<typeof ImageVariantSchema>

export function imageParts(image: Image): readonly ImagePart[] {
  return [image, ...(image.variants ?? [])].flatMap(({ config, layers }) => [config, ...layers])
}

export function imageFor({ variants, ...image }: Image, architecture: string): Image {
  return { ...image, ...variants?.find(variant => variant.architecture === architecture) }
}

/** Size of an image in transfer. */
export function imageBytes(image: Image): number {
  return image.layers.reduce((sum, layer) => sum + layer.size, image.config.size)
}

const NODE_ARCH: Readonly<Record<string, string>> = {
  amd64: 'x64',
  arm64: 'arm64',
  '386': 'ia32',
  arm: 'arm',
  ppc64le: 'ppc64',
  s390x: 's390x',
  riscv64: 'riscv64'
}

/** Converts Node's architecture name to OCI's. */
export function imageArchitecture(arch: string = architecture()): string {
  return Object.entries(NODE_ARCH).find(([, name]) => name === arch)?.[0] ?? arch
}

/** Converts OCI's architecture name to Node's. */
export function nodeArch(architecture: string): string {
  return NODE_ARCH[architecture] ?? architecture
}

/** Properties of a machine that can change the last bits of floating-point results. */
interface NumericTraits {
  /** as Node names it */
  readonly arch: string
  /** CPU vendor and feature level, or else its model */
  readonly cpu: string
  readonly gpus: readonly Gpu[]
  /** versions by platform; for containers, that of the rules by which an image is run */
  readonly interpreters: Readonly<Record<string, string>>
}

const MAX_CLASS_CHARS = 250

/**
 * The numeric class that a machine advertises. Its parts are separated by `; `: the first concerns every app, the
 * others are `<platform>=…` and `gpu=…`.
 */
export function numericClassOf({ arch, cpu, gpus, interpreters }: NumericTraits): string {
  const parts = [
    `${arch} ${cpu}`,
    ...Object.entries(interpreters).map(([platform, version]) => `${platform}=${version}`),
    ...(gpus.length === 0 ? [] : [`gpu=${gpuClass(gpus)}`])
  ]
  return parts
    .map(part => part.replaceAll(';', ','))
    .join('; ')
    .slice(0, MAX_CLASS_CHARS)
}

/**
 * The parts of a numeric class that matter to an app. Its results have the same bits only on machines where these are
 * equal. Empty when the machine does not advertise a class.
 */
export function classFor(advertised: string, platform: string, usesGpu: boolean): string {
  const [machine = '', ...rest] = advertised.split('; ')
  return [
    machine,
    ...rest.filter(part => part.startsWith(`${platform}=`) || (usesGpu && part.startsWith('gpu=')))
  ].join('; ')
}

/** The first word of a numeric class. */
export function architectureOf(advertised: string): string {
  return advertised.split(/[ ;]/, 1)[0] ?? ''
}

function gpuClass(gpus: readonly Gpu[]): string {
  const all = gpus
    .map(({ model, driver = '' }) => `${model} ${driver}`)
    .sort()
    .join(',')
  return `${gpus.length} ${gpus[0]?.model.slice(0, 40) ?? ''} ` + sha256Hex(all).slice(0, 12)
}

/** Sandbox isolation levels, strongest first. */
export type Isolation = 'container' | 'namespaces' | 'browser' | 'process'
