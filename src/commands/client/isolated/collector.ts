import { createHash } from 'node:crypto'
import { delimiter, isAbsolute, join, normalize } from 'node:path'
import { createSemaphore } from '../../../util/limits/semaphore.ts'
import type { ApiClient } from '../../../sdk/client/api-client.ts'
import { type FileRange, readRange } from '../../../fs/operations.ts'
import type { ChunkResult } from '../../../model/block.ts'
import { withOkCodes } from '../../../model/command.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { excessOfPaths, type FileRef } from '../../../model/files.ts'
import { LIMITS } from '../../../model/limits.ts'
import { defuseGitPath } from '../../../model/paths.ts'
import { collectBytes } from '../../../util/byte-queue.ts'
import { autoLoadedIn } from '../../../sdk/auto-loaded.ts'
import { keepEarlierTry } from '../earlier-tries.ts'
import { NO_RESULT, type RecordedJob } from '../journal.ts'
import { FROM_OTHERS } from '../notices.ts'
import type { CommandSession } from '../session.ts'
import type { PlannedTask } from '../tasks.ts'
import type { Change } from '../changes.ts'
import type { FilledCommand, CommandRequest } from '../types.ts'
import { failureAdvice } from './failure-advice.ts'
import { ownFiles } from './follow-chunks.ts'
import { imageOf } from './manifest.ts'
import { DelimitedOutputReader, parseExitRecords } from './result-log.ts'

/** See runner.sh for the layout of a result. */
const METADATA = /^\.nightshift\/([^/]+)$/
const LATER_COMMAND_FILE = /^\.nightshift\/(\d+(?:-\d+)?)\/(.+)$/s
const MAX_METADATA_BYTES = 16 * 1024 ** 2
const MAX_NAME_BYTES = 1024

/** Errors that one result can cause, such as by the names of its files. Other results may be fine. */
const UNUSABLE = new Set<unknown>([
  ...['NS_E_APP_FAILED', 'NS_E_BLOB_MISSING', 'NS_E_PATH_UNSAFE', 'NS_E_OUTPUT_UNWRITABLE'],
  ...['EACCES', 'EEXIST', 'EISDIR', 'ENAMETOOLONG', 'ENOENT', 'ENOTDIR', 'EPERM']
])

interface OutputFile extends FileRef {
  readonly isExecutable: boolean
}

/** Turns the results of chunks into change sets, under the rules for untrusted output where they apply. */
export class Collector<C extends FilledCommand> {
  /** how long commands ran */
  readonly runMs: number[] = []
  /** why the last result of a command could not be used; another may still come */
  readonly problems = new Map<PlannedTask<C>, string>()
  readonly #request: CommandRequest<C>
  readonly #session: CommandSession<C>
  readonly #exclusive = createSemaphore(1)
  #isAutoLoaded: ((path: string) => Promise<boolean>) | undefined

  constructor(request: CommandRequest<C>, session: CommandSession<C>) {
    this.#request = request
    this.#session = session
  }

  /** @param tasks of the chunk */
  async take(
    client: ApiClient,
    job: RecordedJob,
    result: ChunkResult,
    tasks: readonly PlannedTask<C>[]
  ): Promise<void> {
    const session = this.#session
    if (tasks.every(task => session.hasResult(task))) return
    const unpacked = await this.#unpack(client, result).catch(error => this.#noteProblem(tasks, error))
    if (unpacked === undefined) return
    const isUntrusted = job.byOthers === true
    const image = imageOf(this.#request)
    const isForeignImage = image !== undefined && image.recipeDir === undefined && this.#request.overwrite !== true
    const origin = isUntrusted || isForeignImage ? 'untrusted' : 'isolated'
    const declared = new Set(tasks.flatMap(task => this.#request.declaredOutputs?.(task.command) ?? []))
    const out = new DelimitedOutputReader(this.#download(client, unpacked.out), job.token)
    const err = new DelimitedOutputReader(this.#download(client, unpacked.err), job.token)
    await this.#exclusive(async () => {
      try {
        for (const [i, task] of tasks.entries()) {
          session.signal.throwIfAborted()
          const { exitCode: ownCode = NO_RESULT, tries = 0, runMs = 0, earlierCodes = [] } = unpacked.endings[i] ?? {}
          const exit = withOkCodes({ exitCode: ownCode }, this.#request.okCodes)
          const { exitCode } = exit
          for (let number = 1; number < tries; number++) {
            const printed = { stdout: await this.#spool(out), stderr: await this.#spool(err) }
            if (exitCode !== 0 || session.hasResult(task)) continue
            const files = unpacked.outputs.get(`${i}-${number}`) ?? []
            await keepEarlierTry(session.context, task, {
              number,
              exitCode: earlierCodes[number - 1] ?? NO_RESULT,
              stdout: printed.stdout === undefined ? [] : readRange(printed.stdout),
              stderr: printed.stderr === undefined ? [] : readRange(printed.stderr),
              files: files.map(file => ({ path: file.path, read: () => this.#download(client, file) }))
            })
          }
          const [stdout, stderr] = tries > 0 ? [await this.#spool(out), await this.#spool(err)] : []
          if (session.hasResult(task)) continue
          this.runMs.push(runMs)
          const advice = exitCode === 0 ? undefined : await failureAdvice(this.#request, task.command, [stderr, stdout])
          if (advice !== undefined) session.context.notices.line(advice)
          const ending = { ...exit, tries, runMs, startedAt: Date.now() - runMs, isUntrusted, stdout, stderr }
          await this.#changes(client, task, unpacked.outputs.get(`${i}`) ?? [], declared, origin === 'untrusted')
            .then(async changes => await session.take(task, { ending, origin, changes }))
            .catch(error => this.#noteProblem([task], error))
        }
      } catch (error) {
        this.#noteProblem(tasks, error)
      } finally {
        await Promise.all([out.close(), err.close(), session.committer.flush()])
      }
    })
  }

  /** Another result replaced one that was taken. What was printed stays printed, so its commands fail. */
  async revoke(tasks: readonly PlannedTask<C>[]): Promise<void> {
    const problem = 'its worker was later caught with wrong results, and this was one: do not use what it printed'
    await this.#exclusive(() => {
      for (const task of tasks) this.#session.revoke(task, problem)
    })
  }

  /** Resolves when no result is being committed. */
  async idle(): Promise<void> {
    await this.#exclusive(() => undefined)
  }

  #noteProblem(tasks: readonly PlannedTask<C>[], error: unknown): undefined {
    if (!UNUSABLE.has((error as NodeJS.ErrnoException).code)) throw error
    const problem = boundedReason(errorMessage(error))
    for (const task of tasks) this.problems.set(task, problem)
  }

  async #unpack(client: ApiClient, result: ChunkResult) {
    const metadata = new Map<string, FileRef>()
    const files: FileRef[] = []
    for (const file of ownFiles(result)) {
      const path = file.path.slice(`${result.chunk}/`.length)
      const name = METADATA.exec(path)?.[1]
      if (name === undefined) files.push({ ...file, path })
      else metadata.set(name, file)
    }
    const required = (name: string): FileRef => {
      const file = metadata.get(name)
      if (file === undefined) throw unusable('is incomplete')
      return file
    }
    const text = async (name: string, maxBytes = MAX_METADATA_BYTES): Promise<string> => {
      const tooLong = (): Error => unusable('has metadata that exceeds the size limit')
      return (await collectBytes(this.#download(client, required(name)), maxBytes, tooLong)).toString()
    }
    for (const name of metadata.keys())
      if (name.endsWith('.name'))
        files.push({ ...required(name.replace(/name$/, 'file')), path: normalize(await text(name, MAX_NAME_BYTES)) })
    // The coordinator has not seen the names in the metadata.
    const excess = excessOfPaths(files, LIMITS.resultFiles)
    if (excess !== undefined) throw unusable(excess)
    if (metadata.has('partial'))
      this.#session.context.notices.line(
        'isolated commands return only regular files: symlinks and removals were left out'
      )
    const programs = new Set(metadata.has('programs') ? (await text('programs')).split('\n') : [])
    const outputs = new Map<string, OutputFile[]>()
    for (const file of files) {
      if (file.path.length > 4 * MAX_NAME_BYTES) throw unusable('has a path that is too long')
      const [, index = '0', path = file.path] = LATER_COMMAND_FILE.exec(file.path) ?? []
      const output = { ...file, path: normalize(path), isExecutable: programs.has(file.path) }
      if (outputs.get(index)?.push(output) === undefined) outputs.set(index, [output])
    }
    return { outputs, out: required('out'), err: required('err'), endings: parseExitRecords(await text('ends')) }
  }

  async #spool(reader: DelimitedOutputReader): Promise<FileRange | undefined> {
    return await this.#session.context.journal.spool({ read: () => reader.next() })
  }

  async #changes(
    client: ApiClient,
    task: PlannedTask<C>,
    files: readonly OutputFile[],
    declared: ReadonlySet<string>,
    isUntrusted: boolean
  ): Promise<readonly Change[]> {
    const { list } = this.#session.context
    const { env = process.env, base = [] } = this.#request
    // Each word of the command names a file, so with "." in PATH a result could run in place of "cat".
    const mayExecute = !isUntrusted || (env['PATH'] ?? '').split(delimiter).every(isAbsolute)
    const changes = new Map<string, Change>()
    for (const file of files) {
      const isDeclared = declared.has(file.path)
      if (!isDeclared && /(^|\/)__pycache__\//.test(file.path)) continue
      const name = isUntrusted ? await this.#untrustedName(file.path, isDeclared) : file.path
      if (name === undefined) continue
      const path = list.root.confine(name, { trustsSymlinks: isDeclared })
      const content = { size: file.size, read: () => this.#download(client, file) }
      const named = list.paths.get(path)
      const isLog = !isUntrusted && named?.isAppendedTo === true && !named.isTruncated
      if (isLog && ![...base, ...task.command.files].some(sent => sent.path === name))
        changes.set(path, { kind: 'append', path, content, baseSize: 0 })
      else changes.set(path, { kind: 'file', path, content, isExecutable: file.isExecutable && mayExecute })
    }
    return [...changes.values()]
  }

  /** Keeps undeclared outputs apart from the user's files: Python would import a `json.py` beside their script. */
  async #untrustedName(given: string, isDeclared: boolean): Promise<string | undefined> {
    const { list, notices, overwrite } = this.#session.context
    const path = defuseGitPath(given)
    list.root.confine(path, { trustsSymlinks: true })
    const placed = isDeclared || overwrite ? path : join(FROM_OTHERS, path)
    this.#isAutoLoaded ??= await autoLoadedIn(list.root.path)
    if ((await this.#isAutoLoaded(path)) || (placed !== path && (await this.#isAutoLoaded(placed)))) {
      notices.file('autoLoaded', given)
      return undefined
    }
    if (placed !== path) notices.file('undeclared', path)
    return placed
  }

  async *#download(client: ApiClient, file: FileRef): AsyncGenerator<Uint8Array> {
    if (file.size === 0) return
    const hash = createHash('sha256')
    let size = 0
    // The size is checked here, so that an excess counts as a failure of the command.
    for await (const part of await client.download({ sha256: file.sha256 }, 0, this.#session.signal)) {
      size += part.length
      if (size > file.size) throw unusable('is larger than it was declared to be')
      hash.update(part)
      yield part
    }
    if (hash.digest('hex') !== file.sha256)
      throw new NightshiftError('NS_E_BLOB_CORRUPT', `${file.path} does not match its hash`)
  }
}

function unusable(problem: string): NightshiftError {
  return new NightshiftError('NS_E_APP_FAILED', `its result ${problem}`, { remedy: 'run it again with --resume' })
}

/** Copies the text, because a slice would keep all of it in memory. */
export function boundedReason(text: string): string {
  return Buffer.from(text.slice(0, LIMITS.reasonChars)).toString()
}
