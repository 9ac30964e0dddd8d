import type { BlobStore } from '../model/services.ts'
import type { ResultPreview } from '../model/tab.ts'
import { MIB } from '../model/units.ts'
import type { LeasedTask } from './attempts.ts'
import type { TaskResult } from './state.ts'
import { allBytes } from '../model/files.ts'

const MAX_BYTES = MIB
/** A small file can decode to gigabytes. */
const MAX_SIDE = 2048
/** The signature of a PNG, and the start of its header. The width and the height follow. */
const PNG_START = '89504e470d0a1a0a0000000d49484452'

/** Keeps the latest `preview.png` among this machine's results of the current job, for its owner to see. */
export class Previews {
  readonly #blobs: BlobStore
  latest: ResultPreview | undefined
  #jobId: string | undefined

  constructor(blobs: BlobStore) {
    this.#blobs = blobs
  }

  /** Leaves out members' jobs: anyone with earnings could otherwise show a picture in the lab's name. */
  async take(result: TaskResult, { member, app = '', id }: LeasedTask): Promise<ResultPreview | undefined> {
    if (result.ok && id.jobId !== this.#jobId) this.latest = undefined
    const file = result.ok && member === undefined ? result.files.find(({ path }) => path === 'preview.png') : undefined
    if (file === undefined || file.size > MAX_BYTES) return undefined
    const png = await allBytes(this.#blobs.open(file.sha256)).catch(() => undefined)
    if (png === undefined || png.length < 24 || png.toString('hex', 0, 16) !== PNG_START) return undefined
    if (Math.max(png.readUInt32BE(16), png.readUInt32BE(20)) > MAX_SIDE) return undefined
    this.#jobId = id.jobId
    this.latest = { app, chunk: id.chunk, url: `data:image/png;base64,${png.toString('base64')}` }
    return this.latest
  }
}
