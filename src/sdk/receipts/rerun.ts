import { buffer } from 'node:stream/consumers'
import { hash } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { mkdir, mkdtemp, rm, stat } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { findCoordinator } from '../client/connect.ts'
import { verifiedContent } from '../../util/verified-content.ts'
import { isHiddenInBlock } from '../client/upload-filter.ts'
import { readBlock, sandboxFile } from '../../data/blocks/block-directory.ts'
import { validateParams } from '../../data/blocks/params.ts'
import type { JobRecipe } from '../../coordinator/io/job-receipt.ts'
import { chunkSeed } from '../../coordinator/scheduling/chunk-seed.ts'
import { specOfApp, taskOf } from '../../coordinator/scheduling/task.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { choosePlatform } from '../../runtime/platform-choice.ts'
import type { Block, Manifest } from '../../model/block.ts'
import type { CompareSettings } from '../../model/comparison.ts'
import { describeAccepted, describeDifference } from '../../model/difference-text.ts'
import { NightshiftError } from '../../model/errors.ts'
import { type FileRef, resultHash } from '../../model/files.ts'
import { chunkTaskId, type InputFile, provenanceHashesOf } from '../../model/task.ts'
import { sequenceFormatOf } from '../../data/engines/input/sequences.ts'
import { withTreeDetails } from '../../data/engines/tree-details.ts'
import { bypassSource, openSource } from '../../data/sources/input-files.ts'
import type { ChunkLine, JobStatement } from '../../verification/job-receipt.ts'
import type { Problems } from '../../verification/sealed-file.ts'
import { type BlockSandbox, openBlockRunner } from '../local/block-sandbox.ts'
import { type RunComparer, withRunComparer } from '../local/compare-runs.ts'
import { saveBelow } from '../results/result-directory.ts'
import { acceptedResult, contentSettingsOf, type Outputs, throughCapabilities } from './rerun-comparison.ts'
import { fileSha256, sha256Of } from '../../fs/file-hash.ts'
import type { Frontend } from '../frontend.ts'
import { importedImagesIfAvailable } from '../imported-images.ts'
import { approveOnce } from '../approval/approve.ts'
import { networkCapabilities } from '../approval/capabilities.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { isBuiltin } from '../../model/job.ts'
import { pinnedChoices } from '../../model/asset.ts'

/** Where to find a job's app and input for a rerun. */
export interface RerunSources {
  /** app directory; default: download it from the coordinator that ran the job */
  readonly app?: string
  /** the job's input, to be split again by its built-in partitioner */
  readonly input?: string
  /** directory of `data_<n>.bin` chunks, for a job whose partitioner is a block */
  readonly chunks?: string
  /** the coordinator's data directory */
  readonly data?: string
  readonly allowProcessIsolation?: boolean
}

interface CheckedReceipt {
  readonly file: string
  readonly statement: JobStatement
  readonly recipeText: string
  /** without them, results are compared by bytes */
  readonly outputs?: Outputs | undefined
}

/** A random sample of a receipt's chunks. It depends on the seed, but not on the order in which they are offered. */
export class ChunkSample {
  readonly seed: string
  readonly #maxChunks: number
  #chosen: { readonly line: ChunkLine; readonly order: string }[] = []

  constructor(maxChunks: number, seed: string) {
    this.#maxChunks = maxChunks
    this.seed = seed
  }

  offer(line: ChunkLine): void {
    this.#chosen.push({ line, order: hash('sha256', `nightshift/rerun/1\0${this.seed}\0${line.chunk}`) })
    if (this.#chosen.length > 2 * this.#maxChunks + 64) this.#shrink()
  }

  get lines(): readonly ChunkLine[] {
    this.#shrink()
    return this.#chosen.map(({ line }) => line).sort((a, b) => a.chunk - b.chunk)
  }

  #shrink(): void {
    this.#chosen = this.#chosen.sort((a, b) => (a.order < b.order ? -1 : 1)).slice(0, this.#maxChunks)
  }
}

/**
 * Reruns the sampled chunks in a local sandbox with the receipt's app and input, and adds a problem for each result
 * that differs. Returns the chunk numbers.
 * @throws NS_E_ISOLATION if the app needs network access and the user does not approve the receipt
 */
export async function rerunChunks(
  frontend: Frontend,
  sample: ChunkSample,
  { file, statement, recipeText, outputs }: CheckedReceipt,
  sources: RerunSources,
  problems: Problems
): Promise<readonly number[]> {
  const { seed } = statement
  if (seed === undefined)
    throw new NightshiftError(
      'NS_E_USAGE',
      `the receipt of job ${statement.job} has no seed, because the job failed and may be retried: ` +
        'its chunks cannot be run again',
      { remedy: 'leave out --rerun' }
    )
  const recipe = JSON.parse(recipeText) as JobRecipe
  const { lines } = sample
  const isUnassembled = isBuiltin(recipe.assembler, 'passthrough')
  const apps = [...new Set(lines.map(({ app = 0 }) => app))].map(appIndex => ({
    recipe: specOfApp(recipe, appIndex),
    lines: lines.filter(({ app = 0 }) => app === appIndex)
  }))
  for (const { recipe: of } of apps) {
    checkComparable(of)
    const settings = contentSettingsOf(of)
    if (settings !== undefined) frontend.say(comparisonNotice(settings, isUnassembled, outputs))
    await approveOnce(frontend, file, networkCapabilities(of.app))
  }
  const chunks = statement.chunks + (statement.released ?? 0)
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-rerun-'))
  try {
    const inputs = await inputFiles(recipe, lines, sources, dir)
    for (const app of apps) {
      const { files, manifest } = await appFiles(app.recipe.app, sources)
      const settings = isUnassembled ? contentSettingsOf(app.recipe) : undefined
      const content = settings && outputs && { settings, outputs, chunks, dir: join(dir, 'result') }
      if (content !== undefined) await approveOnce(frontend, file, throughCapabilities(content.settings, manifest))
      const runner = await openRunner(frontend, app.recipe, statement, files, sources)
      try {
        await withRunComparer(runner.through, undefined, async compare => {
          for (const line of app.lines) {
            const ofChunk = chunkSeed({ seed, spec: app.recipe }, line.chunk, line.inputHash).toHex()
            const problem = await rerunChunk(
              frontend,
              runner,
              line,
              inputs.get(line.chunk),
              ofChunk,
              content && { ...content, compare }
            )
            if (problem !== undefined) problems.add(`chunk ${line.chunk}`, problem)
          }
        })
      } finally {
        await runner.close()
      }
    }
    return lines.map(({ chunk }) => chunk)
  } finally {
    await rm(dir, { recursive: true, force: true })
  }
}

/** @throws NS_E_USAGE for an app whose results may differ from run to run */
function checkComparable(recipe: JobRecipe): void {
  const { determinism, name } = recipe.app.manifest
  if (determinism === 'bitwise' || determinism === 'class' || contentSettingsOf(recipe) !== undefined) return
  throw new NightshiftError(
    'NS_E_USAGE',
    `${name} is ${determinism}: another run may give other bytes and still be right, so comparing them proves nothing`,
    { remedy: 'leave out --rerun' }
  )
}

function comparisonNotice(settings: CompareSettings, isUnassembled: boolean, outputs: Outputs | undefined): string {
  if (isUnassembled && outputs !== undefined) return `comparing by content, as the job did: ${JSON.stringify(settings)}`
  return (
    'this job compared results by content: equal bytes confirm a result, but other bytes prove nothing. ' +
    (isUnassembled
      ? 'Add --outputs DIR to compare as it did'
      : 'Its assembler did not keep the results to compare with')
  )
}

interface ContentComparison {
  readonly settings: CompareSettings
  readonly outputs: Outputs
  readonly chunks: number
  /** for the files of one rerun */
  readonly dir: string
  readonly compare: RunComparer
}

/** Returns the problem, if there is one. */
async function rerunChunk(
  frontend: Frontend,
  runner: ChunkRunner,
  line: ChunkLine,
  input: ChunkInput | undefined,
  seed: string,
  content: ContentComparison | undefined
): Promise<string | undefined> {
  if (input?.sha256 !== line.inputHash) return 'the input given here is not the one it ran on'
  frontend.say(`running chunk ${line.chunk} again`)
  if (content !== undefined) {
    await rm(content.dir, { recursive: true, force: true })
    await mkdir(content.dir)
  }
  const files = await runner.run(line, input, seed, content?.dir)
  if (typeof files === 'string') return `this run gave no result (${files})`
  const result = resultHash({ exitCode: 0, files })
  if (result === line.resultHash) return undefined
  const byBytes = `this run gave ${result.slice(0, 12)}, the receipt says ${line.resultHash?.slice(0, 12) ?? 'nothing'}`
  if (content === undefined) return byBytes
  const accepted = acceptedResult(content.outputs, line, content, files)
  if (accepted === undefined) return `${byBytes}, and the outputs have other files for it`
  const comparison = await content.compare(content.settings, accepted, { dir: content.dir, files })
  if (comparison.largest.length > 0)
    return `this run differs from the output: ${describeDifference(comparison.largest[0])}`
  if (comparison.accepted !== undefined)
    frontend.say(`largest accepted difference: ${describeAccepted(comparison.accepted)}`)
  return undefined
}

/** Reads the app's files from its directory or the coordinator, and verifies them against the recipe's hashes. */
async function appFiles(
  app: Block,
  { app: dir, data }: RerunSources
): Promise<{ files: readonly InputFile[]; manifest?: Manifest }> {
  if (dir !== undefined) {
    const read = await readBlock(dir, 'app')
    const sent = new Set(app.files.map(({ path }) => path))
    const files: FileRef[] = []
    // Jobs for untrusted machines run without hidden files.
    for (const file of read.block.files)
      if (sent.has(file.path) || !(await isHiddenInBlock(read, file))) files.push(file)
    const mismatch = findMismatch({ ...read.block, files }, app)
    if (mismatch !== undefined)
      throw new NightshiftError('NS_E_USAGE', `${mismatch} in ${dir} is not the one the job ran`, {
        remedy: 'name the directory of the app as it was when the job ran'
      })
    return { files: files.map(file => sandboxFile(file, () => read.open(file))), manifest: read.block.manifest }
  }
  const client = await findCoordinator(data)
  const files = await Promise.all(
    app.files.map(async file => {
      const content = await buffer(verifiedContent(await client.download(file, 0), file))
      return { path: file.path, size: file.size, content }
    })
  )
  return { files }
}

/**
 * Returns the first executable part of the local app that differs from the recipe. The receipt is untrusted: by
 * substituting its own program it could reproduce any result.
 */
function findMismatch({ files, manifest }: Block, ran: Block): string | undefined {
  const { entrypoint, platform, platform_config: config } = ran.manifest
  if (entrypoint !== manifest.entrypoint) return 'the entrypoint'
  if (platform !== manifest.platform && platform !== choosePlatform(manifest, true, () => undefined))
    return 'the platform'
  if (config.container !== manifest.platform_config.container) return 'the image'
  const hashes = (list: Block['files']) => new Map(list.map(({ path, sha256 }) => [path, sha256]))
  const [here, there] = [hashes(files), hashes(ran.files)]
  return [...there.keys(), ...here.keys()].find(path => here.get(path) !== there.get(path))
}

interface ChunkInput {
  readonly hostPath: string
  readonly size: number
  readonly sha256: string
}

/** Writes the sampled chunks to `dir`, by partitioning the input again or copying them from a directory. */
async function inputFiles(
  recipe: JobRecipe,
  lines: readonly ChunkLine[],
  { input, chunks }: RerunSources,
  dir: string
): Promise<ReadonlyMap<number, ChunkInput>> {
  const wanted = new Set(lines.map(({ chunk }) => chunk))
  const found = new Map<number, ChunkInput>()
  if (chunks !== undefined) {
    for (const chunk of wanted) {
      const [file] = (await openSource(join(chunks, `data_${chunk}.bin`))).files
      if (file !== undefined) found.set(chunk, await save(file.open(), join(dir, String(chunk))))
    }
    return found
  }
  if (recipe.config.open === true || !('builtin' in recipe.partitioner))
    throw new NightshiftError('NS_E_USAGE', 'the job was open, or its partitioner is a block', {
      remedy: 'give its chunks as files data_<n>.bin in a directory, with --chunks'
    })
  const engine = builtinEngines.partitioner(recipe.partitioner.builtin)
  if (engine === undefined)
    throw new NightshiftError(
      'NS_E_BLOCK_UNKNOWN',
      `this version has no built-in partitioner ${recipe.partitioner.builtin}`
    )
  if ('program' in engine)
    throw new NightshiftError(
      'NS_E_USAGE',
      `the partitioner ${engine.name} runs in a sandbox of the coordinator only`,
      { remedy: 'give its chunks as files data_<n>.bin in a directory, with --chunks' }
    )
  if (input === undefined && recipe.source.files > 0)
    throw new NightshiftError('NS_E_USAGE', 'the input of the job is missing', {
      remedy: "name the job's input with --input"
    })
  // The receipt is untrusted: a chunk size of zero would loop forever.
  const { tree, ...params } = await validateParams(engine, recipe.params.partitioner)
  const source = input === undefined ? undefined : await openSource(input)
  const files = source?.files ?? bypassSource()
  const cut = async (by: Readonly<Record<string, unknown>>): Promise<void> => {
    let index = 0
    // The job may have accepted a loss without this parameter. The receipt's hashes show whether the chunks are right.
    for await (const data of engine.partition(
      files,
      { ...by, lossy: true },
      {
        signal: new AbortController().signal,
        ...(recipe.usualBytes === undefined ? {} : { usualBytes: recipe.usualBytes })
      }
    )) {
      if (wanted.has(index)) found.set(index, await save(data, join(dir, String(index))))
      else for await (const _ of data) continue
      if (++index > Math.max(...wanted)) break
    }
  }
  try {
    await cut(tree === undefined || input === undefined ? params : await withTreeDetails(params, input, files))
    // releases before 0.4 cut FASTA and FASTQ as plain lines
    const isSequences = params['format'] === 'auto' && files.some(({ path }) => sequenceFormatOf(path) !== undefined)
    const isOther = ({ chunk, inputHash }: ChunkLine): boolean => found.get(chunk)?.sha256 !== inputHash
    if (isSequences && lines.some(isOther)) await cut({ ...params, format: 'lines' })
  } finally {
    await source?.close()
  }
  return found
}

async function save(data: AsyncIterable<Uint8Array>, hostPath: string): Promise<ChunkInput> {
  await pipeline(data, createWriteStream(hostPath))
  return { hostPath, size: (await stat(hostPath)).size, sha256: await fileSha256(hostPath) }
}

interface ChunkRunner {
  /** Returns the result's files, which it saves in `out`, or why there are none. */
  readonly run: (line: ChunkLine, input: ChunkInput, seed: string, out?: string) => Promise<readonly FileRef[] | string>
  readonly through: BlockSandbox['through']
  readonly close: () => Promise<void>
}

async function openRunner(
  frontend: Frontend,
  recipe: JobRecipe,
  statement: JobStatement,
  bundle: readonly InputFile[],
  { allowProcessIsolation = false, data }: RerunSources
): Promise<ChunkRunner> {
  const task = taskOf(recipe, statement.chunks)
  const { limits } = task
  const assets = { connect: async () => await findCoordinator(data), pinned: pinnedChoices(task.assets) }
  const options = { limits, allowProcessIsolation, assets, images: importedImagesIfAvailable(data, frontend) }
  const runner = await openBlockRunner(frontend, recipe.app, bundle, options)
  if (runner.image?.config.sha256 !== provenanceHashesOf(task).imageDigest) {
    await runner.close()
    throw new NightshiftError(
      'NS_E_IMAGE',
      `${runner.image?.reference ?? 'the image'} is no longer the image the job ran in`,
      { remedy: 'load the image with the digest the receipt names' }
    )
  }
  const run: ChunkRunner['run'] = async ({ chunk, reused }, { size, hostPath }, seed, out) => {
    const files: FileRef[] = []
    const jobId = reused?.job ?? statement.job
    const outcome = await runner.run({
      input: [{ path: 'data.bin', size, content: { hostPath } }],
      chunk: {
        params: recipe.params.app,
        jobId,
        taskId: chunkTaskId({ jobId, chunk }),
        chunk,
        chunkCount: task.chunkCount,
        seed,
        hidesPosition: ignoresPosition(recipe)
      },
      collect: async file => {
        if (out !== undefined) await saveBelow(file, out)
        const sha256 = out === undefined ? await sha256Of(file.data) : await fileSha256(join(out, file.path))
        files.push({ path: file.path, size: file.size, sha256 })
      }
    })
    return outcome.ok ? files : `${outcome.code}: ${outcome.message}`
  }
  return { run, through: runner.through, close: runner.close }
}
