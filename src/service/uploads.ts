import { createReadStream } from 'node:fs'
import { type FileHandle, mkdir, open, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { Limiter } from '../util/limits/limiter.ts'
import { NightshiftError } from '../model/errors.ts'
import { JOB_ID_PATTERN } from '../model/task.ts'
import type { RemoteStore } from '../data/sources/store-types.ts'
import { LIMITS } from '../model/limits.ts'
import { DiskReserve } from '../fs/disk-reserve.ts'
import { removeFile } from '../fs/remove-tree.ts'
import { RootedDir } from '../fs/rooted-dir.ts'

/** Resumable uploads of input files for drafts. */
export class Uploads {
  readonly #dir: () => string
  readonly #reserve: DiskReserve
  /** per job id: a file created after its removal would leak into the next job with that client-chosen id */
  readonly #locks = new Limiter(1)

  constructor(dir: string) {
    this.#dir = new RootedDir(dir).ownerGuardedPath()
    this.#reserve = new DiskReserve(dir)
  }

  /** Bytes received so far. */
  async size(jobId: string): Promise<number> {
    return (await stat(this.#file(jobId)).catch(() => undefined))?.size ?? 0
  }

  /**
   * Writes to a job's upload.
   * @param from offset of `data`: 0 to restart, or the current size to resume
   * @returns the new size
   * @throws NS_E_USAGE for any other offset
   */
  async write(jobId: string, from: number, data: AsyncIterable<Uint8Array>, signal: AbortSignal): Promise<number> {
    const file = await this.#locks.run(jobId, async () => await this.#open(jobId, from))
    let end = from
    const reserve = this.#reserve
    const counted = async function* (): AsyncGenerator<Uint8Array> {
      for await (const part of data) {
        end += part.length
        if (end > LIMITS.inputBytes)
          throw new NightshiftError('NS_E_TOO_LARGE', `an upload may have ${LIMITS.inputBytes} bytes`)
        await reserve.admit(part.length)
        yield part
      }
    }
    await pipeline(counted, file.createWriteStream(), { signal })
    return end
  }

  async #open(jobId: string, from: number): Promise<FileHandle> {
    const size = await this.size(jobId)
    if (from !== 0 && from !== size)
      throw new NightshiftError('NS_E_USAGE', `the upload has ${size} bytes so far, so it cannot resume at ${from}`, {
        remedy: `resume at byte ${size}`
      })
    await mkdir(this.#dir(), { recursive: true, mode: 0o700 })
    return await open(this.#file(jobId), from === 0 ? 'w' : 'a', 0o600)
  }

  /** Exposes the upload as a read-only data source. */
  store(jobId: string, name: string): RemoteStore {
    return {
      list: async () => {
        const size = await this.size(jobId)
        return [
          { path: name, size, open: start => createReadStream(this.#file(jobId), { start: Math.min(start, size) }) }
        ]
      },
      write: async () => {
        throw new NightshiftError('NS_E_CONFIG', 'an upload cannot be a destination', { remedy: 'use a bucket' })
      }
    }
  }

  async remove(jobId: string): Promise<void> {
    await this.#locks.run(jobId, async () => await removeFile(this.#file(jobId)))
  }

  /** Removes the files of jobs that need none any more. */
  async keepOnly(isNeeded: (jobId: string) => boolean): Promise<void> {
    const there = await readdir(this.#dir()).catch(() => [])
    for (const jobId of there) if (!isNeeded(jobId)) await removeFile(join(this.#dir(), jobId))
  }

  #file(jobId: string): string {
    if (!JOB_ID_PATTERN.test(jobId)) throw new NightshiftError('NS_E_JOB_UNKNOWN', 'invalid job id')
    return join(this.#dir(), jobId)
  }
}
