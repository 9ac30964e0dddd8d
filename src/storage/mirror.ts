import { type FileHandle, mkdir, open, readdir, rename, stat, truncate } from 'node:fs/promises'
import { join } from 'node:path'
import { NightshiftError } from '../model/errors.ts'
import type { Write } from '../model/services.ts'
import type { DiskReserve } from '../fs/disk-reserve.ts'
import { moveFile } from '../fs/replace-file.ts'
import { removeFile } from '../fs/remove-tree.ts'
import {
  batchesIn,
  CHAIN_START,
  chainedLine,
  listMirrorFiles,
  firstLine,
  type MirrorFile,
  PIECE_CHARS,
  type Position,
  signedBytes,
  START,
  firstPositionOf
} from './mirror-files.ts'

/** Signs a snapshot; the signature is hex. */
export type SnapshotSigner = (bytes: Uint8Array) => Promise<{ readonly peer: string; readonly signature: string }>

/** Encoded batches, and the position after each. */
interface MirrorLines {
  /** each fits the append buffer */
  readonly texts: readonly string[]
  readonly positions: readonly Position[]
}

/** Two snapshots and their batches are kept, in case one is corrupt. */
const KEPT_SNAPSHOTS = 2
/** Holds two pieces of a line, at up to three bytes of UTF-8 for each character. */
const BUFFER_BYTES = 8 * PIECE_CHARS
/** Longer batches are split across lines, because untrusted peers influence their size. */
const LINE_CHARS = 4 * 1024 * 1024
/** suffix of a file being written */
const UNFINISHED = '.part'
/** suffix of a corrupt or incomplete file, kept until new snapshots replace it */
const DAMAGED = '.damaged'

/**
 * Writes a store's second copy: a hash-chained log of batches plus periodic snapshots. `batches-N` holds the batches
 * after `snapshot-N`.
 */
export class Mirror {
  readonly #dir: string
  #file: FileHandle | undefined
  #position: Position
  #bytes = 0
  /** reused across appends: allocating costs more than filling */
  readonly #buffer = Buffer.allocUnsafeSlow(BUFFER_BYTES)

  private constructor(dir: string, position: Position) {
    this.#dir = dir
    this.#position = position
  }

  get position(): Position {
    return this.#position
  }
  /** bytes written since the last snapshot */
  get bytes(): number {
    return this.#bytes
  }

  /**
   * Opens the mirror for appending. A torn final line is truncated: that batch is either in the database or was never
   * acknowledged.
   * @throws NS_E_DATA_CORRUPT if the log after the last snapshot is corrupt
   */
  static async open(dir: string): Promise<Mirror> {
    await mkdir(dir, { recursive: true, mode: 0o700 })
    await removeAll(dir, UNFINISHED)
    const last = (await listMirrorFiles(dir)).filter(({ kind }) => kind === 'batches').at(-1)
    if (last === undefined) return new Mirror(dir, START)
    let position = await firstPositionOf(last)
    let validBytes = 0
    const { size } = await stat(last.path)
    for await (const { batch, end } of batchesIn(last.path, position, { tornEnd: true })) {
      // the newline is missing, so the next append would merge with this line
      if (end > size) break
      position = batch.position
      validBytes = end
    }
    const mirror = new Mirror(dir, position)
    mirror.#bytes = Math.max(validBytes, (await firstLine(last.path)).length)
    await truncate(last.path, mirror.#bytes)
    mirror.#file = await open(last.path, 'a')
    return mirror
  }

  /** Starts a new mirror after a gap or corruption. The old files are kept until new snapshots replace them. */
  static async startOver(dir: string): Promise<Mirror> {
    for (const file of await listMirrorFiles(dir))
      if (file.kind === 'batches') await rename(file.path, file.path + DAMAGED)
    return new Mirror(dir, START)
  }

  /** True before the first `begin`. */
  get isEmpty(): boolean {
    return this.#file === undefined
  }

  /** Encodes the next batches without writing them. */
  encode(batches: readonly (readonly Write[])[]): MirrorLines {
    let { n, hash } = this.#position
    const texts: string[] = []
    let text = ''
    const positions = batches.map(writes => {
      n++
      for (const part of partsOf(writes)) {
        const line = chainedLine(hash, { n, ...part })
        hash = line.hash
        for (const piece of line.pieces) {
          text += piece
          if (text.length < PIECE_CHARS) continue
          texts.push(text)
          text = ''
        }
      }
      return { n, hash }
    })
    return { texts: [...texts, text], positions }
  }

  /**
   * Appends the output of the last `encode`. It survives a process crash once this resolves, and power loss after
   * `sync`.
   */
  async append({ texts, positions }: MirrorLines): Promise<void> {
    if (this.#file === undefined) throw new NightshiftError('NS_E_INTERNAL', 'the mirror has no snapshot to follow')
    for (const text of texts) {
      const bytes = this.#buffer.subarray(0, this.#buffer.write(text, 'utf8'))
      // a write may be partial; appendFile handles that, at twice the cost
      for (let at = 0; at < bytes.length;) at += (await this.#file.write(bytes, at)).bytesWritten
      this.#bytes += bytes.length
    }
    this.#position = positions.at(-1) ?? this.#position
  }

  async sync(): Promise<void> {
    await this.#file?.datasync()
  }

  /** Begins the file for the batches after `at`. Call `snapshot` for the same position next. */
  async begin(at: Position): Promise<void> {
    const path = join(this.#dir, nameOf('batches', at.n))
    const file = await open(path + UNFINISHED, 'w', 0o600)
    const header = chainedLine(CHAIN_START, { batchesAfter: at.n, chain: at.hash })
    try {
      await file.appendFile(header.pieces.join(''))
      await file.datasync()
      await moveFile(path + UNFINISHED, path)
    } catch (error) {
      await file.close()
      throw error
    }
    await this.close()
    this.#file = file
    this.#position = at
    this.#bytes = 0
  }

  /**
   * Writes a signed snapshot of the entries at `at`, then prunes older files.
   * @param reserve disk space to leave free; default: none
   */
  async snapshot(
    at: Position,
    entries: AsyncIterable<readonly [string, string]>,
    sign?: SnapshotSigner,
    reserve?: DiskReserve
  ): Promise<void> {
    const path = join(this.#dir, nameOf('snapshot', at.n))
    const file = await open(path + UNFINISHED, 'w', 0o600)
    try {
      let line = chainedLine(CHAIN_START, { snapshotAt: at.n, chain: at.hash })
      let pending = line.pieces.join('')
      let count = 0
      for await (const [key, value] of entries) {
        line = chainedLine(line.hash, { k: key, v: value })
        count++
        for (const piece of line.pieces) {
          pending += piece
          if (pending.length < 1_048_576) continue
          await reserve?.admit(pending.length)
          await file.appendFile(pending)
          pending = ''
        }
      }
      const signed = await sign?.(signedBytes(line.hash))
      await reserve?.admit(pending.length)
      await file.appendFile(pending + chainedLine(line.hash, { end: count, ...signed }).pieces.join(''))
      await file.datasync()
    } catch (error) {
      await removeFile(path + UNFINISHED)
      const { code = '' } = error as { readonly code?: string }
      // keep only one snapshot, to free space for the database and the next attempt
      if (['ENOSPC', 'NS_E_DISK'].includes(code)) await this.#prune(1)
      throw error
    } finally {
      await file.close()
    }
    await moveFile(path + UNFINISHED, path)
    await this.#prune(KEPT_SNAPSHOTS)
  }

  async close(): Promise<void> {
    const file = this.#file
    this.#file = undefined
    try {
      await file?.datasync()
    } finally {
      await file?.close()
    }
  }

  async #prune(kept: number): Promise<void> {
    const files = await listMirrorFiles(this.#dir)
    const oldest = files.filter(({ kind }) => kind === 'snapshot').at(-kept)?.n ?? 0
    for (const file of files) if (file.n < oldest) await removeFile(file.path)
    if (files.filter(({ kind }) => kind === 'snapshot').length >= KEPT_SNAPSHOTS) await removeAll(this.#dir, DAMAGED)
  }
}

/** Splits a batch into line bodies. All but the last have `more`. */
function* partsOf(writes: readonly Write[]): Generator<{ readonly w: readonly unknown[]; readonly more?: true }> {
  let w: unknown[] = []
  let chars = 0
  for (const { key, value } of writes) {
    if (chars > LINE_CHARS) {
      yield { w, more: true }
      w = []
      chars = 0
    }
    w.push([key, value ?? null])
    chars += key.length + (value?.length ?? 0)
  }
  yield { w }
}

async function removeAll(dir: string, suffix: string): Promise<void> {
  for (const name of await readdir(dir)) if (name.endsWith(suffix)) await removeFile(join(dir, name))
}

function nameOf(kind: MirrorFile['kind'], n: number): string {
  return `${kind}-${String(n).padStart(15, '0')}.ndjson`
}
