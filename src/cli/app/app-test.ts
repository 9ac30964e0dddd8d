import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { ApiClient } from '../../sdk/client/api-client.ts'
import { findCoordinator } from '../../sdk/client/connect.ts'
import { type BlockFolder, type ExampleChunk, readExampleChunk, sandboxFile } from '../../data/blocks/block-folder.ts'
import { isScaffoldExample } from '../../data/blocks/scaffold.ts'
import { chunkFiles } from '../../data/blocks/task-files.ts'
import { readBlockWithPackages } from '../../runtime/python/python-packages.ts'
import { appMemoryMiB } from '../../coordinator/scheduling/task.ts'
import type { BlockKind, SourceFile } from '../../model/block.ts'
import { asNightshiftError, errorMessage, NightshiftError } from '../../model/errors.ts'
import type { InputFile } from '../../model/task.ts'
import { counted } from '../../model/words.ts'
import { importedImages, importedImagesIfAvailable } from '../../sdk/imported-images.ts'
import { openSource } from '../../data/sources/input-files.ts'
import { downloadInput } from '../job/job-get.ts'
import { untilInterrupted } from '../leaving.ts'
import { escapeControls, EXIT, type Format, print, printJson, say } from '../output.ts'
import { formatBytes } from '../../util/format.ts'
import { TERMINAL } from '../terminal.ts'
import { notDeterministic, runRepeatedly } from '../../sdk/local/determinism.ts'
import { openBlockSandbox, type SandboxRun } from '../../sdk/local/block-sandbox.ts'
import { parseParams } from '../../sdk/jobs/params.ts'
import { fileBytes } from '../../fs/read-file.ts'
import { approveBuild, requireApproval } from '../../sdk/approval/approve.ts'
import { blockCapabilities } from '../../sdk/approval/capabilities.ts'

export interface TestCommand {
  readonly input?: string
  /** `<job id>/<number>`: a chunk of a job of the coordinator at `data` */
  readonly chunk?: string
  readonly data?: string
  readonly param?: readonly string[]
  readonly out?: string
  readonly allowWasm?: boolean
  readonly allowProcessIsolation?: boolean
  /** seconds */
  readonly timeout?: number
  /** MiB */
  readonly memory?: number
  readonly repeat: number
  readonly output: Format
}

/** Longest run of a block that no job limits. */
const TIMEOUT_MS = 300_000

/** `nightshift app test`: runs a block in the sandbox that workers use, and shows its logs and files. */
export async function testBlock(dir: string, command: TestCommand): Promise<number> {
  const folder = await readBlockWithPackages(
    dir,
    undefined,
    say,
    async real => await approveBuild(TERMINAL, real, 'packages')
  )
  await requireApproval(TERMINAL, folder.dir, blockCapabilities(folder.block))
  const signal = untilInterrupted()
  const given = await openTestInput(folder, command, signal)
  try {
    return await testOn(given, folder, command, signal)
  } finally {
    await given.close()
  }
}

async function testOn(
  { params, allowWasm, timeoutMs, ...given }: TestInput,
  folder: BlockFolder,
  command: TestCommand,
  signal: AbortSignal
): Promise<number> {
  const { manifest } = folder.block
  const sandbox = await openBlockSandbox(TERMINAL, folder, {
    allowWasm: command.allowWasm === true || allowWasm === true,
    timeoutS: command.timeout ?? (timeoutMs ?? TIMEOUT_MS) / 1000,
    memoryMiB: command.memory ?? appMemoryMiB(folder.block),
    allowProcessIsolation: command.allowProcessIsolation === true,
    images: importedImagesIfAvailable(command.data, TERMINAL)
  })
  try {
    const { first, failure, problems } = await runRepeatedly(
      TERMINAL,
      sandbox,
      manifest,
      {
        params: { ...params, ...parseParams(command.param ?? []) },
        input: given.input,
        chunk: given.chunk,
        out: command.out,
        onLog: (stream, text) => {
          const target = stream === 'stderr' || command.output === 'json' ? process.stderr : process.stdout
          target.write(escapeControls(text))
        }
      },
      command.repeat,
      signal
    )
    const { outcome, files } = first
    if (outcome.ok && manifest.type === 'partitioner') chunkFiles(files)
    const error = failure ?? (problems.length === 0 ? undefined : notDeterministic(manifest, problems, command.repeat))
    const usage = {
      wallMs: Math.round(outcome.usage.wallMs),
      cpuMs: Math.round(outcome.usage.cpuMs),
      peakMemoryBytes: outcome.usage.peakMemoryBytes
    }
    if (command.output === 'json')
      printJson({
        ok: error === undefined,
        runs: command.repeat,
        files,
        usage,
        out: command.out ?? null,
        error: error === undefined ? undefined : { code: error.code, message: error.message }
      })
    else {
      const agree = command.repeat > 1 ? `, ${command.repeat} runs agree as "${manifest.determinism}" asks` : ''
      say(
        error === undefined
          ? `ok: ${counted(files.length, 'result file')}${agree}`
          : `failed, ${error.code}: ${error.message}`
      )
      for (const file of files) print(`  ${file.path}  ${formatBytes(file.size)}`)
      say(
        `took ${usage.wallMs} ms, ${usage.cpuMs} ms of CPU, ${formatBytes(usage.peakMemoryBytes)} of memory` +
          (command.out === undefined && files.length > 0 ? '; keep the files with --out DIR' : '')
      )
    }
    if (failure !== undefined) return EXIT.jobFailed
    return problems.length > 0 ? EXIT.verification : EXIT.done
  } finally {
    await sandbox.close()
  }
}

/** What a block is tried on: a chunk of a job, the files of `--input`, or its example. */
interface TestInput extends Pick<SandboxRun, 'params' | 'input' | 'chunk'> {
  readonly allowWasm?: boolean
  readonly timeoutMs?: number
  readonly close: () => Promise<void>
}

async function openTestInput(folder: BlockFolder, command: TestCommand, signal: AbortSignal): Promise<TestInput> {
  const { type } = folder.block.manifest
  if (command.chunk !== undefined) return await openJobChunk(type, command.chunk, command)
  if (command.input !== undefined) {
    const source = await openSource(command.input, { signal })
    const close = async (): Promise<void> => await source.close()
    return { params: {}, input: await inputFiles(type, source.files), close }
  }
  const example = type === 'app' ? await readExampleChunk(folder.dir) : undefined
  const close = (): Promise<void> => Promise.resolve()
  if (example === undefined) return { params: {}, input: await inputFiles(type, []), close }
  say(`runs on its example, ${example.path}`)
  return { params: example.params, input: exampleInput(example), close }
}

/** Fetches a chunk of a job with all that its app was given beside it. */
async function openJobChunk(kind: BlockKind, name: string, { data, input }: TestCommand): Promise<TestInput> {
  const [, id, index] = /^([^/]+)\/(\d+)$/.exec(name) ?? []
  if (kind !== 'app' || id === undefined || input !== undefined)
    throw new NightshiftError(
      'NS_E_USAGE',
      kind !== 'app'
        ? '--chunk is for apps: an engine is given the whole job'
        : input !== undefined
          ? '--chunk and --input both name the data'
          : `"${name}" is not a chunk`,
      { remedy: 'name a job and one of its chunks, as in --chunk j-abcd/3' }
    )
  const client = await findCoordinator(data)
  const chunk = await client.jobs.chunk(id ?? '', Number(index))
  const { environment, allowWasm, timeoutMs } = chunk
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-chunk-'))
  const close = async (): Promise<void> => await rm(dir, { recursive: true, force: true })
  try {
    const hostPath = await downloadInput(client, chunk, dir)
    say(`runs on chunk ${chunk.chunk} of job ${chunk.jobId}, ${formatBytes(chunk.input.size)}, as a worker would`)
    return {
      params: environment.params ?? {},
      chunk: environment,
      input: [{ path: 'data.bin', size: chunk.input.size, content: { hostPath } }],
      allowWasm,
      timeoutMs,
      close
    }
  } catch (error) {
    await close()
    throw error
  }
}

/** An app gets one chunk, data.bin; an engine gets the files as they are. No input is one empty file, as in a job. */
async function inputFiles(kind: BlockKind, files: readonly SourceFile[]): Promise<readonly InputFile[]> {
  if (kind === 'app' && files.length > 1)
    throw new NightshiftError('NS_E_USAGE', `an app is given one chunk, not ${files.length} files`, {
      remedy: 'name one file with --input'
    })
  if (kind !== 'assembler' && files.length === 0) return [{ path: 'data.bin', size: 0, content: new Uint8Array() }]
  return await Promise.all(
    files.map(async file => {
      const parts: Uint8Array[] = []
      for await (const part of file.open()) parts.push(part)
      const content = Buffer.concat(parts)
      return { path: kind === 'app' ? 'data.bin' : file.path, size: content.length, content }
    })
  )
}

const SELF_TEST_RUNS = 3
const SELF_TEST_TIMEOUT_S = 60

/**
 * Runs an app's example several times before the app is pushed, and holds it to the determinism it declares. An app
 * without example, or one that this machine cannot run, passes with a note. So does one that fails on the generated
 * example.
 * @param client the coordinator that gets the app, for its imported images
 * @throws NS_E_NOT_DETERMINISTIC, or NS_E_APP_FAILED when the example fails
 */
export async function testExample(folder: BlockFolder, client?: ApiClient): Promise<void> {
  const { manifest } = folder.block
  const name = `${manifest.name}@${manifest.version}`
  const example = await readExampleChunk(folder.dir)
  if (example === undefined) {
    say(
      `${name} has no example (example/data.bin), so it is not tested whether its results are ` +
        `${manifest.determinism}; "nightshift app test DIR --input FILE --repeat 3" does that`
    )
    return
  }
  const memoryMiB = appMemoryMiB(folder.block)
  const notTested = (why: string): void =>
    say(`${name} was not tested on its example, which this machine cannot run: ${why}`)
  const sandbox = await openBlockSandbox(TERMINAL, folder, {
    allowWasm: false,
    timeoutS: SELF_TEST_TIMEOUT_S,
    memoryMiB,
    allowProcessIsolation: false,
    images: client && importedImages(client)
  }).catch((error: unknown) => {
    notTested(errorMessage(error))
    return undefined
  })
  if (sandbox === undefined) return
  try {
    const given = { params: example.params, input: exampleInput(example) }
    const { failure, problems } = await runRepeatedly(TERMINAL, sandbox, manifest, given, SELF_TEST_RUNS)
    if (failure !== undefined && failure.failureClass !== 'app') notTested(failure.message)
    else if (failure !== undefined)
      throw new NightshiftError('NS_E_APP_FAILED', `the example of ${name} fails: ${failure.message}`, {
        remedy: `nightshift app test ${folder.dir} shows what it prints; --no-self-test pushes it all the same`
      })
    else if (problems.length > 0) throw notDeterministic(manifest, problems, SELF_TEST_RUNS)
  } catch (error) {
    const { code, message } = asNightshiftError(error)
    if (!['NS_E_APP_FAILED', 'NS_E_PARAMS_INVALID'].includes(code) || !(await isScaffoldExample(example))) throw error
    say(`warning: ${message}`)
    say('  pushing it untested, because that is still the example from "app new"')
    say('  to test it, put your own chunk in example/data.bin and its parameters in example/params.json')
  } finally {
    await sandbox.close()
  }
}

function exampleInput({ path, size }: ExampleChunk): readonly InputFile[] {
  return [sandboxFile({ path: 'data.bin', size }, () => fileBytes(path, { end: size }))]
}
