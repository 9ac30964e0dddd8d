import { assetVersions } from '../model/asset.ts'
import { NightshiftError } from '../model/errors.ts'
import { totalSize } from '../model/files.ts'
import { type Image, imageBytes } from '../model/machine.ts'
import type { Task, TaskIo } from '../model/task.ts'
import type { LeasedTask } from './attempts.ts'
import { DownloadReporter, type WorkerDownload } from './downloads.ts'
import type { JobBundle } from './job-bundles.ts'
import type { HeldFiles, LargeFiles } from './large-files.ts'

type PartSource = NonNullable<TaskIo['imagePart']>

export interface HeldAssets {
  readonly assets: Task['assets']
  readonly release: () => void
}

const NO_ASSETS: HeldAssets = { assets: undefined, release: () => undefined }

/** Gets the large things that a task needs, and reports how far they are. */
export class TaskDownloads {
  readonly #files: LargeFiles | undefined
  readonly #progress: DownloadReporter

  constructor(files: LargeFiles | undefined, report: (downloads: readonly WorkerDownload[]) => void = () => undefined) {
    this.#files = files
    this.#progress = new DownloadReporter(report)
  }

  /** @throws NoRoom */
  async assets(task: LeasedTask, { spec, doubt }: JobBundle, signal: AbortSignal): Promise<HeldAssets> {
    if (spec.assets === undefined) return NO_ASSETS
    const files = this.#files
    if (files === undefined || (spec.container ?? spec.host) === undefined)
      throw new NightshiftError('NS_E_PROTOCOL', `an app on ${spec.platform} cannot have assets`)
    const held: HeldFiles[] = []
    const release = (): void => {
      for (const it of held.splice(0)) it.release()
    }
    try {
      for (const [slot, asset] of Object.entries(spec.assets)) {
        const download = { id: asset.listing.sha256, what: `the asset ${asset.label}`, total: asset.bytes }
        const get = async (onBytes: (bytes: number) => void): Promise<HeldFiles> =>
          await files.asset(slot, asset, { task, onBytes, signal }, doubt)
        held.push(await this.#progress.during(task, download, get))
      }
    } catch (error) {
      release()
      throw error
    }
    const key = [task.coordinator, assetVersions(spec.assets), held.map(({ generation }) => generation)].join()
    return { assets: { key, files: held.flatMap(it => it.files) }, release }
  }

  /**
   * Calls `load` with a source for the parts of an image.
   * @param whole fetches a part that is not cut into pieces
   */
  async image<T>(
    task: LeasedTask,
    image: Image,
    whole: PartSource,
    load: (source: PartSource) => Promise<T>
  ): Promise<T> {
    const download = { id: image.config.sha256, what: `the image ${image.reference}`, total: imageBytes(image) }
    return await this.#progress.during(task, download, async onBytes => {
      return await load(async (part, signal, origin) => {
        const { listing, size } = part
        const earlier = image.layers.slice(0, Math.max(0, image.layers.indexOf(part)))
        const before = part === image.config ? 0 : image.config.size + totalSize(earlier)
        onBytes(before)
        const request = { task, size, origin, signal, onBytes: (bytes: number) => onBytes(before + bytes) }
        const fetchWhole = async (): Promise<AsyncIterable<Uint8Array>> => await whole(part, signal)
        const files = this.#files
        if (files === undefined) return await fetchWhole()
        const data = await (listing ? files.layer(listing, request) : files.patiently(fetchWhole, signal))
        onBytes(before + size)
        return data
      })
    })
  }

  imageIsReady({ coordinator }: LeasedTask, { layers }: Image): void {
    this.#files?.dropLayers(
      coordinator,
      layers.flatMap(({ listing }) => listing ?? [])
    )
  }
}
