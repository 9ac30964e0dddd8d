import { appendFileSync, fstatSync } from 'node:fs'
import type { FileHandle } from 'node:fs/promises'
import type { ApiClient } from '../../api/client/api-client.ts'
import type { LogLine } from '../../coordinator/io/job-logs.ts'
import type { ChunkResult } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { excessOfPaths, type FileRef } from '../../model/files.ts'
import { LIMITS } from '../../model/limits.ts'
import { gather } from '../../util/byte-queue.ts'
import { JOBLOG_HEAD } from './joblog.ts'
import type { OutputFiles } from './output-files.ts'
import type { MappedCommand } from './prepare.ts'
import type { EndedCommand, Printer } from './printing.ts'
import type { CommandRecord, RecordedJob } from './record.ts'
import { type Arguments, commandText } from '../../sdk/template/replacement.ts'
import { readEndings } from './result-log.ts'

/** A command without success, and why. */
interface CommandFailure {
  readonly command: MappedCommand
  readonly why: string
}

interface CollectorOptions {
  readonly joblog?: FileHandle | undefined
  readonly onEnded: (isFailed: boolean) => void
  /** see `namedPaths` */
  readonly namedBy: (args: Arguments) => readonly string[]
}

/** Where the runner keeps its notes in the result of a chunk. */
const NOTES = '.nightshift/'

/** Largest note that is read into memory; machines of others write them too. */
const MOST_NOTE_BYTES = 16 * 1024 ** 2
/** The same for the name of a file, as in the list of a result. */
const MOST_NAME_BYTES = 1024

/** The files in the folder of the chunk: a worker may write as if it were another one. */
export function ownFiles({ chunk, files }: ChunkResult): readonly FileRef[] {
  return files.filter(({ path }) => path.startsWith(`${chunk}/`))
}

const REVOKED = 'its machine was caught with wrong results later, and this was one: do not use what it printed'

/** Takes the results of chunks: places their files, has their output printed, and notes what has ended. */
export class Collector {
  readonly #byKey: ReadonlyMap<string, MappedCommand>
  readonly #record: CommandRecord
  readonly #outputs: OutputFiles
  readonly #printer: Printer
  readonly #joblog: FileHandle | undefined
  readonly #onEnded: CollectorOptions['onEnded']
  readonly #namedBy: CollectorOptions['namedBy']
  #failed: EndedCommand[] = []
  readonly #lost: CommandFailure[] = []
  /** commands whose result was taken and proved wrong, by key */
  readonly #revoked = new Set<string>()
  /** commands with a result, by key */
  readonly taken = new Set<string>()
  /** how long commands ran, milliseconds */
  readonly runMs: number[] = []
  succeeded = 0

  constructor(
    byKey: ReadonlyMap<string, MappedCommand>,
    to: { readonly record: CommandRecord; readonly outputs: OutputFiles; readonly printer: Printer },
    { joblog, onEnded, namedBy }: CollectorOptions
  ) {
    this.#byKey = byKey
    this.#record = to.record
    this.#outputs = to.outputs
    this.#printer = to.printer
    this.#joblog = joblog
    this.#onEnded = onEnded
    this.#namedBy = namedBy
    if (joblog !== undefined && fstatSync(joblog.fd).size === 0) appendFileSync(joblog.fd, JOBLOG_HEAD)
  }

  get failedCount(): number {
    return this.#failed.length + this.#lost.length
  }

  /** Failures in order. Complete once everything is printed. */
  failures(): readonly CommandFailure[] {
    const exits = this.#failed.map(({ seq, exitCode, command, args }) => {
      const words = this.#printer.lastWords.get(seq) ?? ''
      return { command: { command, args }, why: `${exitText(exitCode)}${words === '' ? '' : `: ${words}`}` }
    })
    return [...exits, ...this.#lost].sort((a, b) => a.command.args.seq - b.command.args.seq)
  }

  /** Takes a result unless it is of commands that this call does not have, because their files have changed. */
  async take(client: ApiClient, job: RecordedJob, result: ChunkResult, signal: AbortSignal): Promise<void> {
    const { chunk } = result
    const keys = job.chunks[chunk] ?? []
    const commands = keys.flatMap(key => this.#byKey.get(key) ?? [])
    const [first] = commands
    if (first === undefined || commands.length < keys.length || keys.some(key => this.taken.has(key))) return
    const notes = new Map<string, FileRef>()
    const outputs: FileRef[] = []
    for (const file of ownFiles(result)) {
      const path = file.path.slice(`${chunk}/`.length)
      if (path.startsWith(NOTES)) notes.set(path.slice(NOTES.length), file)
      else outputs.push({ ...file, path })
    }
    const refusal = (problem: string): NightshiftError =>
      new NightshiftError('NS_E_APP_FAILED', `the result of ${commandText(first.command.words)} ${problem}`, {
        remedy: 'run it again with --resume'
      })
    const note = (name: string): FileRef => {
      const file = notes.get(name)
      if (file === undefined) throw refusal('is not complete')
      return file
    }
    const text = async (name: string, mostBytes = MOST_NOTE_BYTES): Promise<string> => {
      const tooLong = (): Error => refusal('has notes that no honest machine writes')
      return (await gather(await client.download(note(name), 0, signal), mostBytes, tooLong)).toString('utf8')
    }
    for (const name of notes.keys())
      if (name.endsWith('.name'))
        outputs.push({ ...note(name.replace(/name$/, 'file')), path: await text(name, MOST_NAME_BYTES) })
    // the coordinator has not seen the names in notes
    const excess = excessOfPaths(outputs, LIMITS.resultFiles)
    if (excess !== undefined) throw refusal(excess)
    const [out, err] = [note('out'), note('err')]
    const endings = readEndings(await text('ends'))
    const programs = new Set(notes.has('programs') ? (await text('programs')).split('\n') : [])
    const byOthers = job.byOthers === true
    const named = new Set(this.#outputs.doubts(byOthers) ? commands.flatMap(({ args }) => this.#namedBy(args)) : [])
    for (const file of outputs) {
      const from = { writer: first.args.seq, isProgram: programs.has(file.path), byOthers, named }
      await this.#outputs.place(client, file, file.path, from, signal)
    }
    this.#record.chunkWrote({ paths: this.#outputs.pathsOf(first.args.seq), by: keys })
    const ended = commands.map((mapped, i): EndedCommand => {
      const ending = endings[i] ?? { exitCode: 255, tries: 0, runMs: 0 }
      return { ...mapped, ...ending, seq: mapped.args.seq }
    })
    for (const key of keys) this.taken.add(key)
    for (const command of ended) this.#count(command)
    this.#printer.add(first.args.seq, {
      commands: ended,
      token: job.token,
      byOthers,
      stdout: async () => await client.download(out, 0, signal),
      stderr: async () => await client.download(err, 0, signal),
      // not earlier: what was not printed must come again
      onPrinted: () => {
        for (const [i, key] of keys.entries())
          if (!this.#revoked.has(key)) this.#record.commandEnded(key, ended[i]?.exitCode ?? 255)
      }
    })
  }

  /** Another result took the place of one that was handed over. What is printed stays printed, so its commands fail. */
  async revoke(job: RecordedJob, chunk: number): Promise<void> {
    const keys = job.chunks[chunk] ?? []
    for (const key of keys) {
      const command = this.#byKey.get(key)
      if (command === undefined || !this.taken.has(key) || this.#revoked.has(key)) continue
      this.#revoked.add(key)
      this.#record.commandEnded(key, 255)
      const others = this.#failed.filter(({ seq }) => seq !== command.args.seq)
      if (others.length === this.#failed.length) this.succeeded--
      this.#failed = others
      this.#lost.push({ command, why: REVOKED })
    }
    const seq = this.#byKey.get(keys[0] ?? '')?.args.seq
    if (seq === undefined) return
    this.#printer.drop(seq)
    // it may have files under the names of other commands, and some although it was never taken whole
    await this.#outputs.remove(seq)
  }

  /** Shows what a command prints while it runs. Of several in a chunk nothing is known before their end. */
  takeLog(job: RecordedJob, { chunk, epoch, stream, text }: LogLine): void {
    const [key = '', ...others] = job.chunks[chunk] ?? []
    const mapped = this.#byKey.get(key)
    if (mapped === undefined || others.length > 0) return
    this.#printer.show(mapped.args, { epoch, stream, text, byOthers: job.byOthers === true })
  }

  /** Counts the commands of a chunk that has no result. */
  lose(job: RecordedJob, chunk: number, why: string): void {
    const commands = (job.chunks[chunk] ?? []).flatMap(key => this.#byKey.get(key) ?? [])
    const [first] = commands
    if (first === undefined) return
    for (const command of commands) {
      this.#lost.push({ command, why })
      this.#onEnded(true)
    }
    this.#printer.add(first.args.seq, { lost: commands.length })
  }

  #count(ended: EndedCommand): void {
    const { exitCode, runMs, command, seq } = ended
    this.runMs.push(runMs)
    if (exitCode === 0) this.succeeded++
    else this.#failed.push(ended)
    if (this.#joblog !== undefined) {
      // as shells count: more than 128 is a signal
      const [exit, signal] = exitCode > 128 ? [0, exitCode - 128] : [exitCode, 0]
      const sent = command.files.reduce((sum, { size }) => sum + size, 0)
      const start = ((Date.now() - runMs) / 1000).toFixed(3)
      const fields = [seq, 'nightshift', start, (runMs / 1000).toFixed(3).padStart(10), sent, 0, exit, signal]
      // as GNU parallel does: a stranger's value must be no line of its own, where their link leads to allowed keys
      const text = commandText(command.words).replaceAll(LINE_END, '\0')
      appendFileSync(this.#joblog.fd, `${fields.join('\t')}\t${text}\n`)
    }
    this.#onEnded(exitCode !== 0)
  }
}

/** For any program that may read the file: npm and Python know more of them than SSH. */
const LINE_END = /[\n-\r\x1c-\x1e\x85\u2028\u2029]/g

function exitText(exitCode: number): string {
  if (exitCode === 124) return 'took too long'
  if (exitCode === 127) return 'no such program there'
  return exitCode > 128 ? `ended by signal ${exitCode - 128}` : `exit code ${exitCode}`
}
