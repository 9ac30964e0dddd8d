import { randomBytes } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { mkdir, open, readdir, rename, stat } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { type DiskReserve, noSpace } from '../../../fs/disk-reserve.ts'
import { removeFile } from '../../../fs/remove-tree.ts'
import { fsyncDirectory } from '../../../fs/replace-file.ts'
import { NightshiftError } from '../../../model/errors.ts'
import type { BlobRef, PutOptions } from '../../../model/services.ts'
import { MIB } from '../../../model/units.ts'
import { ignoreMissing } from '../../../util/fallible.ts'
import { hashStream } from '../../../util/stream-hash.ts'

export interface WindowFile extends BlobRef {
  readonly hostPath: string
}

const RESULT_NAME = /^(\d+)\.([0-9a-f]{64})\.[0-9a-f]+$/

/**
 * The directory with the data of one direct job that is on the coordinator's disk. It is apart from the blob store,
 * whose content jobs share, so that a file can go as soon as its chunk is done with it.
 */
export class WindowFiles {
  readonly #dir: string
  readonly #reserve: DiskReserve

  constructor(dir: string, reserve: DiskReserve) {
    this.#dir = dir
    this.#reserve = reserve
  }

  /** The results that an earlier process has left, with their chunks. Deletes all other files. */
  async recover(): Promise<readonly (readonly [chunk: number, WindowFile])[]> {
    const found: [number, WindowFile][] = []
    for (const name of (await readdir(this.#dir).catch(ignoreMissing)) ?? []) {
      const [, chunk, sha256] = RESULT_NAME.exec(name) ?? []
      const hostPath = join(this.#dir, name)
      if (sha256 === undefined) await removeFile(hostPath)
      else found.push([Number(chunk), { sha256, hostPath, size: (await stat(hostPath)).size }])
    }
    return found
  }

  /** Stores a result so that it survives a power loss. */
  async putResult(chunk: number, data: AsyncIterable<Uint8Array>, options: PutOptions): Promise<WindowFile> {
    const file = await this.put(data, options)
    const hostPath = join(this.#dir, `${chunk}.${file.sha256}.${nonce()}`)
    try {
      const handle = await open(file.hostPath, 'r+')
      await handle.datasync().finally(async () => await handle.close())
      await rename(file.hostPath, hostPath)
      await fsyncDirectory(this.#dir)
      return { ...file, hostPath }
    } catch (error) {
      await removeFile(file.hostPath)
      throw error
    }
  }

  /** Stores content that can be read from the bucket again. */
  async put(data: AsyncIterable<Uint8Array>, { expect, maxBytes = Infinity, signal }: PutOptions): Promise<WindowFile> {
    const made = await mkdir(this.#dir, { recursive: true, mode: 0o700 })
    if (made !== undefined) for (const dir of new Set([made, this.#dir])) await fsyncDirectory(dirname(dir))
    const [hostPath, reserve] = [join(this.#dir, nonce()), this.#reserve]
    const file = await open(hostPath, 'wx', 0o600)
    let size = 0
    try {
      const sha256 = await hashStream(async add => {
        async function* admitted(): AsyncGenerator<Uint8Array> {
          for await (const part of data) {
            size += part.length
            if (size > maxBytes) throw new NightshiftError('NS_E_TOO_LARGE', `content is larger than ${maxBytes} bytes`)
            await reserve.admit(part.length)
            await add(part)
            yield part
          }
        }
        await pipeline(admitted, createWriteStream('', { fd: file, highWaterMark: MIB }), { signal })
      })
      if (sha256 === (expect ?? sha256)) return { sha256, size, hostPath }
      throw new NightshiftError('NS_E_BLOB_CORRUPT', `content has SHA-256 ${sha256}, but ${expect} was expected`)
    } catch (error) {
      await file.close().catch(() => undefined)
      await removeFile(hostPath)
      throw (error as NodeJS.ErrnoException).code === 'ENOSPC' ? noSpace(this.#dir, error) : error
    }
  }
}

/** Names are never used again, so that a late deletion cannot hit a newer file. */
const nonce = (): string => randomBytes(8).toString('hex')
