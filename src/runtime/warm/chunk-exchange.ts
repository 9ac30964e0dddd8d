import { chmodSync, closeSync, constants, openSync, readSync, unlinkSync, writeFileSync, writeSync } from 'node:fs'
import { lstat, mkdir, open, readdir, rename, unlink } from 'node:fs/promises'
import { join } from 'node:path'
import type { InputFile, Limits, SandboxDirs, TaskIo } from '../../model/task.ts'
import { isDiskLow } from '../../fs/disk-reserve.ts'
import { removeDirectory } from '../../fs/remove-tree.ts'
import { outputFilesFailure, outputInvalidFailure, resultQuotaFailure, TaskFailure } from '../failures.ts'
import { collectResults, EXTRA_ENTRIES } from '../result-area.ts'
import { REQUEST_FIFO, WARM_DIR_VARIABLE } from './protocol.ts'
import {
  ASYNC_CALLS,
  type FileCalls,
  MAX_SMALL_BYTES,
  type SmallResult,
  SYNC_CALLS,
  takeSmallResults
} from '../small-results.ts'
import { runFile } from '../../util/run-file.ts'

type Collector = Pick<TaskIo, 'collect' | 'signal'>

/** Passes requests and input into a running sandbox, and takes results out of it. */
export class ChunkExchange {
  readonly #dirs: SandboxDirs
  readonly #fifo: number
  readonly #calls: FileCalls
  /** beside the output directory, and not mounted in the sandbox */
  readonly #staging: string
  #input: readonly InputFile[] = []

  private constructor(dirs: SandboxDirs, fifo: number, isTrusted: boolean) {
    this.#dirs = dirs
    this.#calls = isTrusted ? SYNC_CALLS : ASYNC_CALLS
    this.#fifo = fifo
    this.#staging = `${dirs.output}.staging`
  }

  static async open(dirs: SandboxDirs, isTrusted: boolean): Promise<ChunkExchange> {
    const path = join(dirs.extra(WARM_DIR_VARIABLE), REQUEST_FIFO)
    const env = { PATH: `/usr/bin:/bin:${process.env['PATH'] ?? ''}` }
    await runFile('mkfifo', ['-m', '644', path], { env })
    // with O_RDWR neither side blocks on open, and the app reads EOF when this process dies
    return new ChunkExchange(dirs, openSync(path, constants.O_RDWR | constants.O_NONBLOCK), isTrusted)
  }

  async replaceInput(files: readonly InputFile[]): Promise<void> {
    for (const { path, size } of this.#input) {
      if (this.#isSync(size)) unlinkSync(join(this.#dirs.input, path))
      else await unlink(join(this.#dirs.input, path))
    }
    this.#input = files
    for (const file of files) {
      if (file.content instanceof Uint8Array && this.#isSync(file.size)) {
        const path = join(this.#dirs.input, file.path)
        writeFileSync(path, file.content, { flag: 'wx' })
        chmodSync(path, 0o555)
      } else await this.#dirs.addInput(file)
    }
  }

  #isSync(bytes: number): boolean {
    return this.#calls === SYNC_CALLS && bytes <= MAX_SMALL_BYTES
  }

  /** A request is shorter than PIPE_BUF, so the write is atomic. */
  send(request: string): void {
    writeSync(this.#fifo, request)
  }

  /** Takes back a request that the app has not read. Returns whether there was one. */
  retract(): boolean {
    try {
      return readSync(this.#fifo, Buffer.alloc(4096)) > 0
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EAGAIN') return false
      throw error
    }
  }

  async hasOutput(): Promise<boolean> {
    return (await this.#calls.list(this.#dirs.output)).length > 0
  }

  /**
   * Empties the output directory. Small results are returned, so that the app need not wait until they are stored,
   * and others go to the collector.
   * @throws TaskFailure for invalid results
   */
  async collect(limits: Limits, io: Collector): Promise<{ bytes: number; small: readonly SmallResult[] }> {
    // the app may have ignored ENOSPC since the last poll, leaving a truncated result
    if (isDiskLow(this.#dirs.output)) throw new TaskFailure(resultQuotaFailure('disk', limits))
    const files = await takeSmallResults(this.#dirs.output, limits, this.#calls)
    if (files === undefined) return { bytes: await this.#collectStaged(limits, io), small: [] }
    return { bytes: files.reduce((sum, { content }) => sum + content.length, 0), small: files }
  }

  async #collectStaged(limits: Limits, { collect, signal }: Collector): Promise<number> {
    const results = join(this.#staging, 'results')
    await mkdir(results, { recursive: true, mode: 0o700 })
    await this.#moveOutput(results, limits)
    const collected = await collectResults(results, limits, collect, signal)
    if ('failure' in collected) throw new TaskFailure(collected.failure)
    await removeDirectory(results)
    return collected.bytes
  }

  async close(): Promise<void> {
    closeSync(this.#fifo)
    await removeDirectory(this.#staging)
  }

  /**
   * The app is still running, and could replace a directory with a symlink while results are read. So entries move
   * one at a time into directories that it has never seen.
   */
  async #moveOutput(results: string, limits: Limits): Promise<void> {
    const moves = [{ from: this.#dirs.output, to: results }]
    let entries = 0
    for (const { from, to } of moves) {
      for (const name of await readdir(from)) {
        if (++entries > limits.outputFiles + EXTRA_ENTRIES) throw new TaskFailure(outputFilesFailure(limits))
        if (name.includes('\ufffd'))
          throw new TaskFailure(outputInvalidFailure(`the result name ${JSON.stringify(name)} is not UTF-8`))
        const target = join(to, name)
        await moveEntry(join(from, name), target)
        if (!(await lstat(target)).isDirectory()) continue
        const original = join(this.#staging, String(entries))
        await rename(target, original)
        await mkdir(target)
        moves.push({ from: original, to: target })
      }
    }
    for (const { from } of moves.slice(1)) await removeDirectory(from, { mayChange: true })
  }
}

/** Moving a directory needs write permission on it. */
async function moveEntry(from: string, to: string): Promise<void> {
  try {
    await rename(from, to)
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EACCES') throw error
    const dir = await open(from, constants.O_RDONLY | constants.O_DIRECTORY | constants.O_NOFOLLOW)
    await dir.chmod(0o700).finally(async () => await dir.close())
    await rename(from, to)
  }
}
