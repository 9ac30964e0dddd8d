import { buffer } from 'node:stream/consumers'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { findCoordinator } from '../client/connect.ts'
import {
  type BlockDirectory,
  type ExampleChunk,
  readExampleChunk,
  sandboxFile
} from '../../data/blocks/block-directory.ts'
import type { BlockKind, SourceFile } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { InputFile } from '../../model/task.ts'
import { openSource } from '../../data/sources/input-files.ts'
import { downloadInput } from '../results/job-files.ts'
import { formatBytes } from '../../util/format.ts'
import type { SandboxRun } from './block-sandbox.ts'
import { fileBytes } from '../../fs/read-file.ts'
import type { Frontend } from '../frontend.ts'
import type { AssetChoices } from '../../model/asset.ts'

export interface TestSource {
  readonly input?: string
  /** `<job id>/<number>`: a chunk of a job of the coordinator at `data` */
  readonly chunk?: string
  readonly data?: string
}

/** The input of a local test: a job's chunk, the files of `--input`, or the block's example. */
export interface TestInput extends Pick<SandboxRun, 'params' | 'input' | 'chunk'> {
  readonly allowWasm?: boolean
  readonly timeoutMs?: number
  /** the versions that the chunk has run with */
  readonly assets?: AssetChoices | undefined
  readonly close: () => Promise<void>
}

export async function openTestInput(
  frontend: Frontend,
  blockDir: BlockDirectory,
  options: TestSource,
  signal: AbortSignal
): Promise<TestInput> {
  const { type } = blockDir.block.manifest
  if (options.chunk !== undefined) return await openJobChunk(frontend, type, options.chunk, options)
  if (options.input !== undefined) {
    const source = await openSource(options.input, { signal })
    const close = async (): Promise<void> => await source.close()
    return { params: {}, input: await inputFiles(type, source.files), close }
  }
  const example = type === 'app' ? await readExampleChunk(blockDir.dir) : undefined
  const close = (): Promise<void> => Promise.resolve()
  if (example === undefined) return { params: {}, input: await inputFiles(type, []), close }
  frontend.say(`runs on its example, ${example.path}`)
  return { params: example.params, input: exampleInput(example), close }
}

/** Fetches a job's chunk with its parameters and environment. */
async function openJobChunk(
  frontend: Frontend,
  kind: BlockKind,
  name: string,
  { data, input }: TestSource
): Promise<TestInput> {
  const [, id, index] = /^([^/]+)\/(\d+)$/.exec(name) ?? []
  const refusal = (why: string): NightshiftError =>
    new NightshiftError('NS_E_USAGE', why, { remedy: 'name a job and one of its chunks, as in --chunk j-abcd/3' })
  if (kind !== 'app') throw refusal('--chunk is for apps: an engine is given the whole job')
  if (input !== undefined) throw refusal('--chunk and --input both name the data')
  if (id === undefined) throw refusal(`"${name}" is not a chunk`)
  const client = await findCoordinator(data)
  const chunk = await client.jobs.chunk(id, Number(index))
  const { environment, allowWasm, timeoutMs, assets } = chunk
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-chunk-'))
  const close = async (): Promise<void> => await rm(dir, { recursive: true, force: true })
  try {
    const hostPath = await downloadInput(frontend, client, chunk, dir)
    frontend.say(
      `runs on chunk ${chunk.chunk} of job ${chunk.jobId}, ${formatBytes(chunk.input.size)}, as a worker would`
    )
    return {
      params: environment.params ?? {},
      chunk: environment,
      input: [{ path: 'data.bin', size: chunk.input.size, content: { hostPath } }],
      allowWasm,
      timeoutMs,
      assets,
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
      const content = await buffer(file.open())
      return { path: kind === 'app' ? 'data.bin' : file.path, size: content.length, content }
    })
  )
}

export function exampleInput({ path, size }: ExampleChunk): readonly InputFile[] {
  return [sandboxFile({ path: 'data.bin', size }, () => fileBytes(path, { end: size }))]
}
