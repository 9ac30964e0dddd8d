import type { Platform } from '../model/block.ts'
import { errorMessage } from '../model/errors.ts'
import type { Executor } from '../model/task.ts'
import { deadline } from '../util/deadline.ts'
import type { Logger } from '../util/logger.ts'
import { cacheDirectory } from '../util/paths.ts'
import { createHostExecutor, type HostExecutorOptions } from './host/host-executor.ts'
import { LazyExecutor } from './lazy-executor.ts'
import { pyodideVersion } from './python/memory-snapshot.ts'
import { createPythonWasmExecutor } from './python/python-executor.ts'
import type { PythonExecutorOptions } from './python/interpreter-pool.ts'
import { killOrphanedSandboxes } from './sandbox/bubblewrap.ts'
import { IdleTimeoutExecutor } from './idle-timeout-executor.ts'
import { createWasmExecutor } from './wasm/wasm-executor.ts'

// Subdirectories:
// python/, wasm/       executors for apps that run in a Node process of ours
// runner/              the programs in those processes
// sandbox/             their sandbox, and the node's side of the IPC channel
// host/, containers/   executors for programs of this machine, and for container images
// programs/            process supervision and resource limits for those two

/** Platforms that need no container engine; for containers see containers/owner-settings.ts. */
type EmbeddedPlatform = Exclude<Platform, 'docker'>

type ExecutorOptions = HostExecutorOptions & Pick<PythonExecutorOptions, 'ready'>

interface PlatformSupport {
  readonly open: (options: ExecutorOptions) => Promise<Executor>
  /** Runtime version. Results may differ in their low-order bits between versions. */
  readonly version?: () => string
  /** Starting its runtime is expensive, so that waits for the first job. */
  readonly isLazy?: true
}

/** Built-in platforms. To add one, create a subdirectory and an entry here. */
const PLATFORMS: Readonly<Record<EmbeddedPlatform, PlatformSupport>> = {
  'python-wasm': {
    open: options => createPythonWasmExecutor({ cacheDir: cacheDirectory(), ...options }),
    version: () => `pyodide-${pyodideVersion()} ${nodeVersion()}`,
    isLazy: true
  },
  wasm: { open: createWasmExecutor, version: nodeVersion, isLazy: true },
  host: { open: createHostExecutor }
}

/** The executor of one platform, not yet tested. The caller must close it. */
export async function openEmbeddedExecutor(platform: EmbeddedPlatform, options: ExecutorOptions): Promise<Executor> {
  return await PLATFORMS[platform].open(options)
}

/** Self-test timeout. A platform that exceeds it is not offered. */
export const SELF_TEST_MS = 60_000

/** Receives the result of each self-test; `failure` is undefined when it passed. */
export type SelfTestListener = (platform: Platform, failure: string | undefined) => void

interface OpenOptions extends Omit<ExecutorOptions, 'log'> {
  /** aborts pending self-tests; their platforms are omitted */
  readonly signal?: AbortSignal
  readonly onSelfTest?: SelfTestListener
  readonly log: Logger
}

/** The executors of this machine. Lazy ones are self-tested before their first task; the others have passed. */
export async function openExecutors(options: OpenOptions): Promise<ReadonlyMap<string, Executor>> {
  const { isolation, log, signal = new AbortController().signal } = options
  const left = isolation === 'namespaces' ? await killOrphanedSandboxes() : 0
  if (left > 0) log.info({ left }, 'killed half-started sandboxes left by a crashed node')
  const executors = new Map<string, Executor>()
  for (const platform of Object.keys(PLATFORMS) as EmbeddedPlatform[]) {
    const open = async (until: AbortSignal): Promise<Executor> => await openTested(platform, options, until)
    const onSelfTest = (why: string | undefined): void => {
      if (why !== undefined) log.warn({ platform, why }, 'a platform is not offered: its self-test failed')
      options.onSelfTest?.(platform, why)
    }
    if (PLATFORMS[platform].isLazy === true) {
      executors.set(platform, new LazyExecutor({ platform, isolation, open, onSelfTest }))
      continue
    }
    try {
      executors.set(platform, await open(signal))
      onSelfTest(undefined)
    } catch (error) {
      if (!signal.aborted) onSelfTest(errorMessage(error))
    }
  }
  return executors
}

async function openTested(
  platform: EmbeddedPlatform,
  { log, ...options }: OpenOptions,
  signal: AbortSignal
): Promise<Executor> {
  const executor = await openEmbeddedExecutor(platform, { ...options, log: message => log.info({}, message) })
  // only closing interrupts the first start of Python, which takes seconds
  const interrupt = (): void => void executor.close().catch(() => undefined)
  signal.addEventListener('abort', interrupt)
  try {
    signal.throwIfAborted()
    // idle mode, so that the test neither fills the sandbox pool nor leaves a sandbox running
    await executor.setSuspended?.(true)
    await executor.selfTest(deadline(SELF_TEST_MS, signal))
    await executor.setSuspended?.(true)
  } catch (error) {
    await executor.close()
    throw error
  } finally {
    signal.removeEventListener('abort', interrupt)
  }
  const onError = (error: unknown): void =>
    log.warn({ platform, why: errorMessage(error) }, 'an idle sandbox could not be stopped')
  return executor.setSuspended === undefined ? executor : new IdleTimeoutExecutor(executor, onError)
}

export async function closeExecutors(executors: ReadonlyMap<string, Executor>): Promise<void> {
  await Promise.allSettled([...executors.values()].map(async executor => await executor.close()))
}

/**
 * Increase it when an image can give another result than before, such as with the content of a volume. Workers of
 * different revisions are then in different numeric classes, and cause each other no strike.
 */
const CONTAINER_REVISION = '2'

/** Versions of what runs the apps, by platform. */
export function interpreterVersions(): Readonly<Record<string, string>> {
  const embedded = Object.entries(PLATFORMS).flatMap(([platform, { version }]): [string, string][] =>
    version === undefined ? [] : [[platform, version()]]
  )
  return { ...Object.fromEntries(embedded), docker: CONTAINER_REVISION }
}

function nodeVersion(): string {
  return `node-${process.versions.node.split('.')[0] ?? ''}`
}
