import type { ChargeImageEntry } from '../images/memory-budget.ts'
import type { Image, ImagePart } from '../../model/machine.ts'

/** Disk usage in bytes and inodes. */
export interface ImageDiskUsage {
  readonly bytes: number
  readonly files: number
}

/** How containers of an image start. All paths are absolute in the container. */
export interface ImageSetup {
  readonly env?: Readonly<Record<string, string>>
  /** its empty volumes */
  readonly volumes: readonly string[]
  /** its other volumes and its user's home; each container gets a writable copy */
  readonly copies?: readonly string[]
  readonly workdir?: string | undefined
  /** it has a file where the directory for checkpoints belongs */
  readonly hidesCheckpoints?: boolean
}

export interface ReadyImage extends ImageSetup {
  /** the engine's image id, or the root directory */
  readonly id: string
  /** the host directory below which `copies` have their content; default: `id` */
  readonly originals?: string
  /** label names, which containers inherit */
  readonly labels?: readonly string[]
  /** space the engine needs to copy it when creating a container */
  readonly copy?: ImageDiskUsage | undefined
}

export interface CachedTaskImage {
  /** hash of its config */
  readonly key: string
  readonly bytes: number
  readonly madeAtMs: number
}

/** An image's parts, fetched and verified as they are read. */
export interface ImageContent {
  /** source host; images from one host are built one at a time */
  readonly from: string
  /** the sending coordinator */
  readonly sender: string
  /** whether it belongs to a job of this machine's owner */
  readonly isTrusted: boolean
  readonly config: Uint8Array
  readonly diffIds: readonly string[]
  readonly layer: (part: ImagePart, index: number) => AsyncIterable<Uint8Array>
  /** unpacked size of the layers read so far */
  readonly unpackedBytes: () => number
  /** counts one file or directory towards the size limit; throws NS_E_TOO_LARGE past it */
  readonly chargeInode: () => void
  /** accounts for paths held in memory during the load */
  readonly keep: ChargeImageEntry
}

/** Image storage, backed by a container engine or by directories. */
export interface ImageStore {
  /** whether each stored layer includes a copy of all lower layers */
  readonly copiesLayers?: boolean
  find: (key: string) => Promise<ReadyImage | undefined>
  /** Reads all files of an image. False if it is absent. An engine's store cannot tell. */
  isDamaged?: (key: string) => Promise<boolean>
  load: (image: Image, content: ImageContent, signal: AbortSignal) => Promise<void>
  list: () => Promise<readonly CachedTaskImage[]>
  /** Hides the image from `find` immediately. Returns false if a container is using it. */
  remove: (key: string) => Promise<boolean>
}
