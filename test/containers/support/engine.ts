import { readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import {
  ContainerExecutor,
  type ContainerExecutorOptions,
  NO_ENGINE
} from '../../../src/runtime/containers/container-executor.ts'
import { connectEngine, type ContainerEngine, findSocket } from '../../../src/runtime/containers/engine.ts'
import { DEFAULT_IMAGE_RULES } from '../../../src/model/owner-rules.ts'
import type { FileContent } from '../../../src/model/services.ts'
import type { ContainerTask, Executor, Limits, Task, TaskIo, TaskOutcome } from '../../../src/model/task.ts'
import { WarmPool } from '../../../src/runtime/warm/warm-pool.ts'
import { deadline } from '../../../src/util/deadline.ts'
import { BUSYBOX, type TestImage } from './image.ts'

/** `none`: containers without an engine. */
export const SOCKET = process.env['NIGHTSHIFT_TEST_ENGINE'] ?? findSocket()
export const HAS_ENGINE = SOCKET !== undefined && SOCKET !== NO_ENGINE

/** Why container tests cannot run here; undefined when they can. */
export const CONTAINER_SKIP_REASON =
  SOCKET === undefined
    ? 'no container engine runs here (scripts/test starts one as root on Debian)'
    : BUSYBOX === undefined
      ? 'busybox-static is not installed'
      : undefined
if (CONTAINER_SKIP_REASON !== undefined && process.env['DOCKER_HOST'] !== 'none')
  console.warn(`container tests are skipped: ${CONTAINER_SKIP_REASON}`)

const MIB = 1024 * 1024
const LIMITS: Limits = { wallMs: 60_000, memoryMiB: 64, outputBytes: 8 * MIB, outputFiles: 100, logBytes: 64 * 1024 }

interface RunResult {
  readonly outcome: TaskOutcome
  readonly files: ReadonlyMap<string, string>
  readonly log: string
}

export interface Rig {
  readonly executor: ContainerExecutor
  readonly scratchDir: string
  readonly notes: string[]
  engine: () => Promise<ContainerEngine>
  /** Counts existing task containers. */
  left: () => Promise<number>
  run: (image: TestImage, script: string, options?: RunOptions) => Promise<RunResult>
  close: () => Promise<void>
}

interface RunOptions {
  readonly limits?: Partial<Limits>
  readonly entrypoint?: string
  readonly bundle?: Readonly<Record<string, string>>
  readonly input?: FileContent
  readonly container?: Partial<ContainerTask>
  readonly signal?: AbortSignal
  readonly onLog?: TaskIo['onLog']
  readonly onCpu?: TaskIo['onCpu']
  readonly cores?: () => number
  readonly task?: Partial<Task>
  readonly collect?: TaskIo['collect']
  /** the script is the handler of an untrusted warm app, whose process lives on while its results are read */
  readonly isWarm?: boolean
}

let serial = 0

/** Opens a self-tested executor on the real engine, with a shell script runner. */
export async function openRig(options: Partial<ContainerExecutorOptions> = {}): Promise<Rig> {
  const scratchDir = options.scratchDir ?? (await mkdtemp(join(tmpdir(), 'nightshift-containers-')))
  const notes: string[] = []
  const executor = new ContainerExecutor({
    ...(SOCKET === undefined ? {} : { socket: SOCKET }),
    node: `test-${process.pid}-${++serial}`,
    slots: 2,
    coresPerSlot: 1,
    rules: DEFAULT_IMAGE_RULES,
    ofOthers: true,
    log: message => {
      notes.push(message)
    },
    ...options,
    scratchDir
  })
  await executor.selfTest(deadline(60_000))
  return {
    executor,
    scratchDir,
    notes,
    engine: async () => await connectEngine(SOCKET ?? '', deadline(60_000)),
    left: async () =>
      HAS_ENGINE
        ? await containersOf(await connectEngine(SOCKET ?? '', deadline(60_000)), 'nightshift.task')
        : runningHere(),
    run: async (image, script, more = {}) =>
      await (more.isWarm === true ? runWarm : runScript)(executor, image, script, more),
    close: async () => {
      await executor.close()
      await rm(scratchDir, { recursive: true, force: true })
    }
  }
}

async function runWarm(executor: Executor, image: TestImage, script: string, more: RunOptions): Promise<RunResult> {
  const pool = new WarmPool({ slots: 1, memoryMiB: () => Infinity })
  const pooled: Pick<Executor, 'run'> = {
    run: async (task, io) => await pool.run(executor, { ...task, isWarm: true }, io)
  }
  const ready = String.raw`for fd in 1 2; do printf '\036%s\n' "$NIGHTSHIFT_WARM_TOKEN" >&$fd; done`
  const request = 'read -r request <"$NIGHTSHIFT_WARM_DIR/requests"; export $request'
  const app = [ready, request, script, 'status=$?; [ $status = 0 ] || exit $status', ready, 'sleep 600'].join('\n')
  return await runScript(pooled, image, app, more).finally(async () => await pool.close())
}

async function runScript(
  executor: Pick<Executor, 'run'>,
  image: TestImage,
  script: string,
  more: RunOptions
): Promise<RunResult> {
  const files = new Map<string, string>()
  const bundle = Object.entries(more.bundle ?? { 'main.sh': script })
  let log = ''
  const outcome = await executor.run(
    {
      id: `task-${++serial}`,
      kind: 'app',
      platform: 'docker',
      entrypoint: more.entrypoint ?? 'main.sh',
      bundle: bundle.map(([path, text]) => ({ path, size: Buffer.byteLength(text), content: Buffer.from(text) })),
      bundleKey: `bundle-${++serial}`,
      input: {
        directory: 'TASK_DIR',
        files: [{ path: 'data.bin', size: 5, content: more.input ?? Buffer.from('input') }]
      },
      output: 'TASK_RESULTS_DIR',
      env: { APP_PARAMS: '{}' },
      limits: { ...LIMITS, ...more.limits },
      container: { image: image.image, network: 'none', gpus: [], ...more.container },
      ...more.task
    },
    {
      signal: more.signal ?? new AbortController().signal,
      imagePart: image.imagePart,
      ...(more.onCpu === undefined ? {} : { onCpu: more.onCpu }),
      ...(more.cores === undefined ? {} : { cores: more.cores }),
      onLog: (stream, text) => {
        log += text
        more.onLog?.(stream, text)
      },
      collect:
        more.collect ??
        (async file => {
          const pieces: Uint8Array[] = []
          for await (const piece of file.data) pieces.push(piece)
          files.set(file.path, Buffer.concat(pieces).toString('latin1'))
        })
    }
  )
  return { outcome, files, log }
}

/** Containers that this process started without an engine. */
function runningHere(): number {
  const mountPrefix = `/nightshift-containers/${process.pid}-`
  return readdirSync('/proc').filter(pid => {
    try {
      return /^\d+$/.test(pid) && readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes(mountPrefix)
    } catch {
      return false
    }
  }).length
}

/** Counts the containers with this label. */
export async function containersOf(engine: ContainerEngine, label = 'nightshift.node'): Promise<number> {
  return (await engine.api.listContainers({ all: true, filters: JSON.stringify({ label: [label] }) })).length
}
