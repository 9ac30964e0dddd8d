import { blobInputs } from '../data/blocks/task-inputs.ts'
import { asNightshiftError, NightshiftError } from '../model/errors.ts'
import type { ImagePart } from '../model/machine.ts'
import type { BlobRef, BlobStore, DurableBlobStore } from '../model/services.ts'
import type { InputFile } from '../model/task.ts'
import type { Transport } from '../protocol/transport.ts'
import type { ContentLocks } from '../storage/content-locks.ts'
import type { ContentProvenance } from '../storage/content-provenance.ts'
import type { LeasedTask } from './attempts.ts'
import type { CoordinatorPolicy } from './coordinator-policy.ts'
import { type ContentDownload, downloadAtOnce } from './job-bundles.ts'

export interface ContentServices {
  readonly blobs: DurableBlobStore
  readonly locks: ContentLocks
  readonly given: ContentProvenance
  readonly transport: Pick<Transport, 'fetch' | 'sendBehind' | 'secrets'>
  readonly policyOf: (coordinator: string) => CoordinatorPolicy
  /** surrounds each download, so that a tab can show it or ask first */
  readonly download?: ContentDownload
  /** called with content that tasks no longer use */
  readonly onUnused: (content: readonly string[]) => void
}

/** Fetches and stores the blobs of tasks, and locks them while they are needed. */
export class TaskContent {
  readonly #services: ContentServices
  #imageParts = 0

  constructor(services: ContentServices) {
    this.#services = services
  }

  async fetchInput(key: string, task: LeasedTask, signal: AbortSignal): Promise<readonly InputFile[]> {
    const { coordinator, input } = task
    if (input.size === 0) return [{ path: 'data.bin', size: 0, content: new Uint8Array() }]
    const { download = downloadAtOnce } = this.#services
    await download(task, [input], signal, async () => await this.fetch(key, coordinator, input, signal))
    return await blobInputs([{ path: 'data.bin', ...input }], this.#services.blobs)
  }

  /** Fetches an earlier attempt's checkpoint. If that is missing or damaged, the restore finds out and says so. */
  async fetchCheckpoint(key: string, { coordinator, checkpoints }: LeasedTask, signal: AbortSignal): Promise<void> {
    if (checkpoints?.earlier === undefined) return
    await this.fetch(key, coordinator, checkpoints.earlier, signal).catch((error: unknown) => {
      if (!['NS_E_BLOB_MISSING', 'NS_E_BLOB_CORRUPT'].includes(asNightshiftError(error).code)) throw error
    })
  }

  async fetch(owner: string, coordinator: string, ref: BlobRef, signal: AbortSignal): Promise<void> {
    const { blobs, transport, locks, given, policyOf, onUnused } = this.#services
    const { sha256 } = ref
    const lock = async (): Promise<void> => await locks.lock(owner, sha256)
    const { requiresProofOfPossession } = policyOf(coordinator)
    const mayUse = !requiresProofOfPossession || given.has(coordinator, sha256)
    if (mayUse) await lock()
    let size = mayUse ? await blobs.size(sha256) : undefined
    if (size === undefined) {
      // Lock untrusted content only once it has arrived, or a stalled transfer could pin a large blob with that hash.
      // Fetch it even if cached or just received from another coordinator, as proof of possession.
      if (mayUse && requiresProofOfPossession) {
        locks.unlock(owner, [sha256])
        onUnused([sha256])
      }
      const put: BlobStore['put'] = async (data, options) => await blobs.put(data, { ...options, lock })
      const into = requiresProofOfPossession ? { has: () => Promise.resolve(false), put } : blobs
      await transport.fetch(coordinator, { sha256, size: ref.size }, into, signal)
      given.add(coordinator, sha256)
      // if the blob arrived by another route, the fetch was skipped and its size is unchecked
      size = await blobs.size(sha256)
    }
    if (size !== ref.size)
      throw new NightshiftError(
        'NS_E_PROTOCOL',
        `content ${sha256.slice(0, 12)} has ${size} bytes, the coordinator says ${ref.size}`
      )
  }

  /** Stores content that a task made, and locks it. */
  async store(key: string, data: AsyncIterable<Uint8Array> | Uint8Array, signal: AbortSignal): Promise<BlobRef> {
    const { blobs, locks } = this.#services
    return await blobs.put(data, { signal, lock: async sha256 => await locks.lock(key, sha256) })
  }

  /**
   * Fetches an image part from the coordinator. Once read it is released rather than deleted, because a coordinator
   * could name another's result as a part.
   */
  async openImagePart(coordinator: string, part: ImagePart, signal: AbortSignal): Promise<AsyncIterable<Uint8Array>> {
    const { blobs, locks, onUnused } = this.#services
    const owner = `image-part/${++this.#imageParts}`
    const release = (): void => {
      locks.unlock(owner)
      onUnused([part.sha256])
    }
    try {
      await this.fetch(owner, coordinator, part, signal)
    } catch (error) {
      release()
      throw error
    }
    return (async function* () {
      try {
        yield* blobs.open(part.sha256)
      } finally {
        release()
      }
    })()
  }
}
