import { hash } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { type BlockDirectory, sandboxFile } from '../../data/blocks/block-directory.ts'
import { validateParams } from '../../data/blocks/params.ts'
import { blockEnvironment, type EnvironmentInput } from '../../data/blocks/task-inputs.ts'
import { asThroughTask, type ThroughSandbox } from '../../data/compare/through.ts'
import { platformSettingsOf } from '../../coordinator/scheduling/task.ts'
import { createContainerExecutor, NO_CONTAINERS } from '../../runtime/containers/owner-settings.ts'
import { openEmbeddedExecutor } from '../../runtime/executors.ts'
import { checkIntegerWidth, choosePlatform } from '../../runtime/platform-choice.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import { WarmPool } from '../../runtime/warm/warm-pool.ts'
import { readHardware } from '../../runtime/hardware/hardware.ts'
import { installAdvice } from '../../runtime/images/recipes/recipe.ts'
import { hasShell, checkpointSettingsOf, type Block, type BlockKind } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import type {
  ContainerTask,
  Executor,
  InputFile,
  Limits,
  LogStream,
  Task,
  TaskIo,
  TaskOutcome
} from '../../model/task.ts'
import { deadline } from '../../util/deadline.ts'
import { createLogger } from '../../util/logger.ts'
import { recipeOf, imageTools } from '../images.ts'
import type { ImageArchive, ImageArchiveSource } from '../imported-images.ts'
import { gpuRequestOf } from '../../model/device-requirements.ts'
import { GpuPool } from '../../runtime/gpus/pool.ts'
import { probeGpus } from '../../runtime/hardware/gpus/probe.ts'
import type { Frontend } from '../frontend.ts'
import { confirmUnsandboxed } from '../approval/unsandboxed.ts'
import { saveBelow } from '../results/result-directory.ts'
import { MIB } from '../../model/units.ts'
import { runWithCheckpoints } from '../../runtime/checkpoints/checkpointed-run.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { ignoredShebang } from '../../runtime/entry-commands.ts'
import { LocalImages } from './local-images.ts'
import type { MachineVariant } from './machine-variants.ts'
import { checkerConfigOf, withCheckerRequirements } from '../../model/checker-config.ts'
import { resultCheckerLimits } from '../../data/blocks/result-checker.ts'
import {
  type AssetSources,
  assetsNamedBy,
  IMAGE_MODELS_SLOT,
  noAssetsOn,
  requireKnownSlots
} from '../../model/asset.ts'
import { type HashedFile, localInputFiles } from '../../storage/pieces/local-files.ts'
import type { ApiClient } from '../client/api-client.ts'
import { findCoordinator } from '../client/connect.ts'
import { LocalAssets } from './local-assets.ts'

export interface SandboxRun {
  readonly params: Readonly<Record<string, unknown>>
  readonly input: readonly InputFile[]
  /** job and chunk metadata for the block; default: the only chunk of a test job */
  readonly chunk?: Omit<EnvironmentInput, 'kind' | 'params'>
  /** directory for the result files; without it they are discarded */
  readonly out?: string
  /** runs this result checker instead of the entrypoint */
  readonly checker?: string
  readonly extraInputs?: Task['extraInputs']
  readonly variant?: MachineVariant
  /** reuse the process of the previous warm run */
  readonly isWarm?: boolean
  readonly onLog?: (stream: LogStream, text: string) => void
}

export interface SandboxResult {
  readonly outcome: TaskOutcome
  readonly files: readonly { readonly path: string; readonly size: number }[]
}

/** Runs one block on this machine, in the same sandbox that workers use. */
export interface BlockSandbox {
  readonly through: BlockRunner['through']
  readonly run: (given: SandboxRun, signal?: AbortSignal) => Promise<SandboxResult>
  readonly close: () => Promise<void>
}

interface SandboxOptions extends Pick<RunnerOptions, 'images' | 'assets'> {
  readonly allowWasm: boolean
  readonly timeoutS: number
  readonly memoryMiB: number
  /** run the block without a prompt if no sandbox is available */
  readonly allowProcessIsolation: boolean
}

const IO_DIRECTORIES: Readonly<Record<BlockKind, { input: Task['input']['directory']; output: Task['output'] }>> = {
  partitioner: { input: 'SOURCE_DIR', output: 'CHUNKS_DIR' },
  app: { input: 'TASK_DIR', output: 'TASK_RESULTS_DIR' },
  assembler: { input: 'TASK_RESULTS_DIR', output: 'OUTPUT_DIR' }
}

/** @throws NS_E_PLATFORM and others where this machine cannot run the block */
export async function openBlockSandbox(
  frontend: Frontend,
  blockDir: Omit<BlockDirectory, 'dir'> & Pick<RunnerOptions, 'dir'>,
  { allowWasm, timeoutS, memoryMiB, allowProcessIsolation, images, assets }: SandboxOptions
): Promise<BlockSandbox> {
  const { manifest } = blockDir.block
  const platform = choosePlatform(manifest, allowWasm, why =>
    frontend.say(`${manifest.name} runs in a container: ${why}`)
  )
  checkIntegerWidth(blockDir.block, platform)
  const block: Block = { ...blockDir.block, manifest: { ...manifest, platform } }
  if (platform === 'docker') await noteShebang(frontend, blockDir)
  const bundle = block.files.map(file => sandboxFile(file, () => blockDir.open(file)))
  const runner = await openBlockRunner(frontend, block, bundle, {
    limits: { wallMs: timeoutS * 1000, memoryMiB, outputBytes: 2048 * MIB, outputFiles: 100_000, logBytes: MIB },
    allowProcessIsolation,
    dir: blockDir.dir,
    images,
    assets
  })
  const run = async (given: SandboxRun, signal?: AbortSignal): Promise<SandboxResult> => {
    const params = await validateParams({ name: block.manifest.name, paramsSchema: block.paramsSchema }, given.params)
    const files: { path: string; size: number }[] = []
    const outcome = await runner.run(
      {
        ...given,
        chunk: { ...(given.chunk ?? testChunk(block)), params },
        collect: async file => {
          await saveBelow(file, given.out)
          files.push({ path: file.path, size: file.size })
        }
      },
      signal
    )
    if (outcome.ok || runner.advice === undefined || !['EXIT_NONZERO', 'ENTRYPOINT_INVALID'].includes(outcome.code))
      return { outcome, files }
    return { outcome: { ...outcome, message: `${outcome.message} (${runner.advice})` }, files }
  }
  return { run, through: runner.through, close: runner.close }
}

async function noteShebang(frontend: Frontend, { block, open }: Omit<BlockDirectory, 'dir'>): Promise<void> {
  const script = block.files.find(({ path }) => path === block.manifest.entrypoint)
  for await (const head of script === undefined ? [] : open(script)) {
    const text = ignoredShebang(block.manifest.entrypoint, Buffer.from(head).toString())
    if (text !== undefined) frontend.say(`note: unlike in Docker, ${text}`)
    return
  }
}

interface RunnerOptions {
  readonly limits: Limits
  readonly allowProcessIsolation: boolean
  /** the block's directory, which may contain an image recipe */
  readonly dir?: string
  readonly images?: ImageArchiveSource | undefined
  readonly assets?: AssetOptions | undefined
}

interface AssetOptions {
  /** to the coordinator that has the assets which are given by name */
  readonly connect: () => Promise<ApiClient>
  /** those of a job, instead of what the manifest and the image name now */
  readonly pinned?: AssetSources | undefined
  readonly typed?: AssetSources | undefined
}

interface BlockRun
  extends
    Pick<SandboxRun, 'input' | 'checker' | 'extraInputs' | 'onLog' | 'isWarm' | 'variant'>,
    Pick<TaskIo, 'collect'> {
  readonly chunk: Omit<EnvironmentInput, 'kind'>
}

interface BlockRunner {
  /** the image that it runs in */
  readonly image: ContainerTask['image'] | undefined
  readonly advice: OpenExecutor['advice']
  readonly run: (given: BlockRun, signal?: AbortSignal) => Promise<TaskOutcome>
  /** Returns the reason if the block cannot run `through` commands. */
  readonly through: (signal: AbortSignal) => ThroughSandbox | string
  readonly close: () => Promise<void>
}

/**
 * Opens a runner for one block, without a node.
 * @param bundle the block's files
 * @throws NS_E_ISOLATION if there is no sandbox and the user declines to run without one
 */
export async function openBlockRunner(
  frontend: Frontend,
  block: Block,
  bundle: readonly InputFile[],
  options: RunnerOptions
): Promise<BlockRunner> {
  const { limits } = options
  const { platform, type: kind } = block.manifest
  const opened = await openExecutor(frontend, block, options)
  const { executor, container, imagePart, advice } = opened
  const local = new LocalAssets(frontend, options.assets?.connect ?? (async () => await findCoordinator()))
  const close = async (): Promise<void> => await opened.close().finally(async () => await local.close())
  const assets = await assetsFor(block, opened, local, options.assets).catch(async (error: unknown) => {
    await close()
    throw error
  })
  const pool = new WarmPool({ slots: 1, memoryMiB: () => Infinity })
  const taskOf = (given: Omit<BlockRun, 'collect'>): Task => ({
    id: given.chunk.taskId,
    kind,
    platform,
    entrypoint: given.checker ?? block.manifest.entrypoint,
    bundle,
    bundleKey: block.hash,
    assets,
    input: { directory: IO_DIRECTORIES[kind].input, files: given.input },
    output: IO_DIRECTORIES[kind].output,
    env: { ...blockEnvironment({ ...given.chunk, kind }), ...given.variant?.env },
    extraInputs: given.extraInputs,
    isWarm: given.isWarm,
    cpus: given.variant?.cpus,
    limits,
    ...(platform === 'docker' ? { container } : platformSettingsOf(block, {}))
  })
  // as on a coordinator, so that a test shows whether the checker's own limits suffice
  const asChecker = (task: Task): Task => {
    if (checkerConfigOf(block.manifest) === undefined) return task
    const images = container === undefined ? {} : { [block.hash]: container.image }
    const settings = platformSettingsOf(withCheckerRequirements(block), images)
    return { ...task, ...settings, limits: resultCheckerLimits(block.manifest, limits) }
  }
  const run: BlockRunner['run'] = async (given, signal = new AbortController().signal) =>
    await runWithCheckpoints(
      async (part, io) => await pool.run(executor, part, io),
      given.checker === undefined ? taskOf(given) : asChecker(taskOf(given)),
      { signal, imagePart, onLog: given.onLog, collect: given.collect },
      checkpointSettingsOf(block.manifest)
    )
  const through: BlockRunner['through'] = signal =>
    hasShell(platform)
      ? {
          run: async (extraInputs, collect) => {
            const task = taskOf({ input: [], extraInputs, chunk: { jobId: 'j-through', taskId: 't-through' } })
            return await executor.run(asThroughTask(task), { signal, imagePart, collect })
          },
          keep: async ({ path, size, data }) => {
            const content = await buffer(data)
            return { path, size, content, sha256: hash('sha256', content) }
          }
        }
      : `an app on ${platform} has no shell`
  // Ignore Ctrl-Z: the sandbox would keep running with nothing to enforce its limits.
  const refuseSuspend = (): void => frontend.say('cannot suspend while supervising an app: Ctrl-C stops it')
  process.on('SIGTSTP', refuseSuspend)
  return {
    image: container?.image,
    advice,
    run,
    through,
    close: async () => await close().finally(() => process.off('SIGTSTP', refuseSuspend))
  }
}

async function assetsFor(
  { manifest }: Block,
  { models }: OpenExecutor,
  local: LocalAssets,
  { pinned, typed }: Omit<AssetOptions, 'connect'> = {}
): Promise<Task['assets']> {
  const named: Record<string, string> = { ...assetsNamedBy(manifest), ...pinned }
  requireKnownSlots(manifest.name, named, typed)
  if (typeof models === 'string') named[IMAGE_MODELS_SLOT] ??= `sha256:${models}`
  if (typeof models === 'object') delete named[IMAGE_MODELS_SLOT]
  if (!hasShell(manifest.platform) && Object.keys({ ...named, ...typed }).length > 0) throw noAssetsOn(manifest)
  const files = [
    ...(await local.files(named, typed)),
    ...(typeof models === 'object' ? localInputFiles(models, IMAGE_MODELS_SLOT) : [])
  ]
  return files.length === 0 ? undefined : { key: 'test', files }
}

function testChunk(block: Block): NonNullable<SandboxRun['chunk']> {
  const ids = { jobId: 'j-test', taskId: 't-test' }
  if (block.manifest.type !== 'app') return ids
  return { ...ids, chunk: 0, chunkCount: 1, seed: '0'.repeat(64), hidesPosition: ignoresPosition({ app: block }) }
}

interface OpenExecutor {
  readonly executor: Executor
  readonly container?: ContainerTask
  readonly imagePart?: NonNullable<TaskIo['imagePart']>
  /** of the image's recipe: the files, or the version that a coordinator has */
  readonly models?: readonly HashedFile[] | string | undefined
  /** what may help if the block fails */
  readonly advice?: string | undefined
  readonly close: () => Promise<void>
}

async function openExecutor(frontend: Frontend, block: Block, options: RunnerOptions): Promise<OpenExecutor> {
  const { platform } = block.manifest
  if (platform === 'docker') return await openContainerExecutor(frontend, block, options)
  await confirmUnsandboxed(frontend, block.manifest.name, options.allowProcessIsolation)
  const gpus = new GpuPool(gpuRequestOf(block.manifest) === undefined ? [] : await probeGpus())
  const executor = await openEmbeddedExecutor(platform, {
    isolation: await detectIsolation(),
    slots: 1,
    ready: 1,
    gpus
  })
  return { executor, close: async () => await executor.close() }
}

/** The image comes from the first that has it: the block's recipe, `images`, the container engine, its registry. */
async function openContainerExecutor(
  frontend: Frontend,
  block: Block,
  { dir: blockDir, images }: RunnerOptions
): Promise<OpenExecutor> {
  const { name } = block.manifest
  const { container } = block.manifest.platform_config
  if (container === undefined || container === '')
    throw new NightshiftError('NS_E_MANIFEST_INVALID', `${name} runs in a container but names no image`, {
      remedy: 'set platform_config.container in its manifest.json'
    })
  // Only the user's own blocks share the cache.
  const local = await LocalImages.open(frontend, blockDir !== undefined)
  const undo = [local.close]
  const close = async (): Promise<void> => {
    for (const step of undo.splice(0).reverse()) await step()
  }
  try {
    const { cores, gpus } = await readHardware(local.dir)
    const executor = createContainerExecutor(
      { ...NO_CONTAINERS, enabled: true },
      {
        dataDir: local.dir,
        node: `block-test-${process.pid}`,
        slots: 1,
        cores,
        gpus: new GpuPool(gpus),
        log: createLogger('warn', {})
      }
    )
    undo.push(async () => await executor.close())
    await executor.selfTest(deadline(60_000))
    local.inEngine = async reference => await executor.localImage(reference)
    const recipe = blockDir === undefined ? undefined : await recipeOf(blockDir, container)
    const { signal } = new AbortController()
    const built = recipe && (await imageTools(frontend).makeImage(container, recipe, signal))
    const archive: ImageArchive | undefined =
      built === undefined
        ? await images?.(block.manifest)
        : { id: built.id, open: () => Promise.resolve(built.archive(container, signal)) }
    const image = await local.get(container, archive, blockDir !== undefined)
    if (blockDir !== undefined && recipe === undefined)
      for (const text of await local.differences(image)) frontend.say(`note: unlike in Docker, ${text}`)
    const task = platformSettingsOf(block, { [block.hash]: image }).container
    const imagePart: OpenExecutor['imagePart'] = part => Promise.resolve(local.library.part(part))
    const models = built === undefined ? archive?.models : built.models?.files
    return { executor, container: task, imagePart, models, advice: installAdvice(recipe), close }
  } catch (error) {
    await close()
    throw error
  }
}
