import type { KeepName } from '../images/name-memory.ts'
import type { Image, ImagePart } from '../../model/machine.ts'

/** What something takes of a disk, which has room for only so many files and folders. */
export interface ImageRoom {
  readonly bytes: number
  readonly files: number
}

/** An image that containers can start from. */
export interface ReadyImage {
  /** the engine's name for exactly this image, or its root folder */
  readonly id: string
  /** folders that the image declares as volumes */
  readonly volumes: readonly string[]
  /** names of its labels, which an engine gives to its containers */
  readonly labels?: readonly string[]
  /** what an engine copies of it to make a container */
  readonly copy?: ImageRoom | undefined
  /** its own variables */
  readonly env?: Readonly<Record<string, string>>
}

/** One of the images that came with tasks. */
export interface KeptImage {
  /** hash of its config */
  readonly key: string
  readonly bytes: number
  readonly madeAtMs: number
}

/** The pieces of an image, fetched when they are read, and checked by then. */
export interface ImageContent {
  /** the host that it comes from: a machine makes one image of each at a time */
  readonly from: string
  /** the coordinator there that gives it */
  readonly sender: string
  /** whether it comes with a job of this machine's owner */
  readonly isTrusted: boolean
  readonly config: Uint8Array
  readonly diffIds: readonly string[]
  readonly layer: (part: ImagePart, index: number) => AsyncIterable<Uint8Array>
  /** what the layers that were read take when they are unpacked, bytes */
  readonly unpackedBytes: () => number
  /** counts one file or directory towards the size limit; throws NS_E_TOO_LARGE past it */
  readonly chargeInode: () => void
  /** for names that stay in memory while it comes */
  readonly keep: KeepName
}

/** Where images are kept: a container engine, or folders. */
export interface ImageStore {
  /** whether each layer that it keeps has a copy of all below it */
  readonly copiesLayers?: boolean
  find: (key: string) => Promise<ReadyImage | undefined>
  load: (image: Image, content: ImageContent, signal: AbortSignal) => Promise<void>
  list: () => Promise<readonly KeptImage[]>
  /** It cannot be found any more from the moment of the call; false while a container uses it. */
  remove: (key: string) => Promise<boolean>
}
