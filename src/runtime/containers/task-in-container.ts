import type Docker from 'dockerode'
import type { Limiter, ReleaseReservation } from '../../util/limits/limiter.ts'
import { errorMessage } from '../../model/errors.ts'
import type { ContainerTask, Task, TaskIo, TaskOutcome } from '../../model/task.ts'
import { cancelledFailure, collectorFailure, entrypointMissing, type Failure, withoutRun } from '../failures.ts'
import { LogCapture } from '../log-capture.ts'
import { type ProgramEnd, programOutcome } from '../programs/program-outcome.ts'
import { createTaskDirs, type TaskDirs } from '../task-dirs.ts'
import { entryCommandsOf, noteFallback } from '../entry-commands.ts'
import { type AppOverlay, planAppOverlay } from './app-overlay.ts'
import { type ContainerStart, prepareStart } from './container-start.ts'
import { INIT_FAILURE, ProgramMissing, runContainer } from './container.ts'
import { containerAppDir } from './image-app-dir.ts'
import type { ReadyImage } from './image-store.ts'
import { createContainer, failureOf, LABEL, removeContainer, statusOf } from './engine.ts'
import { containerSpec } from './container-spec.ts'
import type { GpuDevice, GpuPool } from '../gpus/pool.ts'
import { SELF_TEST_CONTAINER } from './self-test.ts'
import type { Workspace } from './workspace.ts'
import { cpuMounts } from './cpu-files.ts'
import { withCpus } from '../programs/cpu-affinity.ts'

/** State shared by all tasks on a machine. */
export interface TaskHost {
  readonly workspace: Workspace
  readonly scratchDir: string
  /** limits running containers; the rest are created and wait */
  readonly slots: Limiter
  readonly gpus: GpuPool
  readonly coresPerSlot: number
  readonly cores: number
  readonly labels: Readonly<Record<string, string>>
  /** the owner's required runtime, which overrides the task's */
  readonly runtime: string | undefined
  readonly init: boolean
  /** see `runContainer` */
  readonly beforeStart?: (container: Docker.Container) => Promise<void>
  /** totals across containers */
  readonly used: { cpuMs: number }
  /** scheduling priority, 0 to 19 */
  readonly niceness: number
  /** aborts when the node stops */
  readonly closing: AbortSignal
  readonly log: (message: string) => void
}

/**
 * Runs a task in its own container and cleans up. If the engine fails, the container may survive and keep writing, so
 * its directories are not reused; the next self-test removes them.
 */
export async function runInContainer(
  host: TaskHost,
  task: Task,
  io: TaskIo,
  image: ReadyImage,
  container: ContainerTask
): Promise<TaskOutcome> {
  const dirs = await createTaskDirs(task, { ...host.workspace, imageEnv: image.env }, io.signal)
  let run: ContainerRun | undefined
  try {
    const lease = await host.gpus.acquire(container.gpus, io.signal, { tenant: io.tenant })
    if (lease === undefined) return withoutRun(cancelledFailure())
    run = new ContainerRun({ host, task, io, image, container, dirs, devices: lease.devices })
    try {
      return await run.run()
    } finally {
      lease.release()
    }
  } finally {
    if (run?.mayStillRun !== true)
      await Promise.all([dirs, ...(run?.starts ?? [])].map(async made => await made.remove()))
  }
}

/** The image was removed from the engine externally. The task has not run. */
export class ImageGone extends Error {}

function needsFirewall({ network, isOwn }: ContainerTask): boolean {
  return network !== 'none' && isOwn !== true
}

interface RunInput {
  readonly host: TaskHost
  readonly task: Task
  readonly io: TaskIo
  readonly image: ReadyImage
  readonly container: ContainerTask
  readonly dirs: TaskDirs
  readonly devices: readonly GpuDevice[]
}

class ContainerRun {
  readonly #input: RunInput
  #logs: LogCapture
  /** set if the engine did not confirm a container's removal */
  mayStillRun = false
  /** one for each container, to be removed after it */
  readonly starts: ContainerStart[] = []

  constructor(input: RunInput) {
    this.#input = input
    this.#logs = new LogCapture(input.task.limits.logBytes, undefined)
  }

  async run(): Promise<TaskOutcome> {
    const count = this.#input.host.workspace.engine.info.pinsCpus === true ? this.#input.task.cpus : undefined
    const ended = await withCpus(count, async cpus => await this.#runToEnd(cpus)).catch((error: unknown) => {
      if (error instanceof ImageGone) throw error
      return failureOf(error, this.#input.io.signal)
    })
    if ('exitCode' in ended && 'usage' in ended) {
      // TOCTOU: a live container could swap a result directory for a symlink during collection
      if (this.mayStillRun && ended.stopped === undefined)
        return { ...withoutRun(collectorFailure('its container could not be removed')), logs: this.#logs.end() }
      const { host, task, io, dirs } = this.#input
      const { area } = this.starts.at(-1) ?? dirs
      return await programOutcome(ended, { task, io, logs: this.#logs, area, scratchDir: host.scratchDir })
    }
    return { ...withoutRun(ended), logs: this.#logs.end() }
  }

  /** Creates the container in advance and starts it when a slot is free. */
  async #runToEnd(cpus: string | undefined): Promise<ProgramEnd | Failure> {
    const { host, task, io, image, container, dirs } = this.#input
    const { slots, workspace } = host
    const created: Docker.Container[] = []
    let releaseSlot: ReleaseReservation | undefined
    let why = ''
    let spentMs = 0
    try {
      const overlay = await this.#overlay()
      const commands = entryCommandsOf(task, dirs)
      for (const command of commands) {
        noteFallback(commands, command, io)
        const start = await prepareStart({ task, image, dirs, overlay, areas: workspace.areas })
        this.starts.push(start)
        const madeCores = this.#cores()
        const create = async (): Promise<Docker.Container> => await this.#create(command, madeCores, start, cpus)
        const next = await workspace.store.whileCopied(image, io.signal, create)
        created.push(next)
        await workspace.store.checkAnnotations(image, container.image.reference)
        releaseSlot ??= await slots.acquire({ signal: io.signal })
        if (releaseSlot === undefined) return cancelledFailure()
        this.#logs = new LogCapture(task.limits.logBytes, (stream, text) => {
          if (!INIT_FAILURE.test(text)) io.onLog?.(stream, text)
        })
        try {
          const end = await runContainer(next, {
            engine: workspace.engine.info,
            limits: task.limits,
            area: start.area,
            usage: workspace.usage,
            sockets: workspace.sockets,
            used: host.used,
            beforeStart: needsFirewall(container) ? workspace.egress?.refreshFirewall : host.beforeStart,
            fence: needsFirewall(container) ? workspace.egress?.installFirewall : undefined,
            logs: this.#logs,
            signal: io.signal,
            onStart: io.onStart,
            gate: io.gate,
            spentMs,
            cores: () => this.#cores(),
            onCpu: io.onCpu,
            madeCores
          })
          if (end.exitCode !== 0 || end.oomKilled) return end
          // inspecting is slow, so let the next container start
          releaseSlot()
          releaseSlot = undefined
          return { ...end, oomKilled: (await next.inspect()).State.OOMKilled }
        } catch (error) {
          if (!(error instanceof ProgramMissing)) {
            // it may still hold memory, so remove it before releasing the slot
            for (const { id } of created.splice(0)) await this.#remove(id)
            throw error
          }
          // Podman's init does not name the program
          why = error.message.replace(/^exec pid1/, () => `exec ${command[0]}`)
          spentMs = error.wallMs ?? spentMs
        }
      }
      return entrypointMissing(task.entrypoint, container.image.reference, why)
    } finally {
      releaseSlot?.()
      await Promise.all(created.map(async ({ id }) => await this.#remove(id)))
    }
  }

  /** Leaves the image's own files in /app visible. They are listed from a container that is never started. */
  async #overlay(): Promise<AppOverlay> {
    const { host, task, io, image, container } = this.#input
    if (container === SELF_TEST_CONTAINER) return await planAppOverlay(task, undefined, io)
    const { appDirs, store } = host.workspace
    const listing = await appDirs.get(
      image.id,
      async signal => {
        const probe = await store.whileCopied(
          image,
          signal,
          async () => await this.#create(['true'], this.#cores(), { mounts: [], volumes: [] })
        )
        return await containerAppDir(probe, signal).finally(async () => await this.#remove(probe.id))
      },
      io.signal
    )
    return await planAppOverlay(task, listing, io)
  }

  async #create(
    command: readonly string[],
    cores: number,
    start: Pick<ContainerStart, 'mounts' | 'volumes'> & { readonly workdir?: string },
    cpus?: string
  ): Promise<Docker.Container> {
    const { host, task, image, container, dirs, devices } = this.#input
    const { workspace, labels, init } = host
    if (needsFirewall(container)) await workspace.egress?.prepare()
    const runtime = host.runtime ?? container.runtime
    const mounts = [...start.mounts, ...(await cpuMounts(dirs.dir, cpus))]
    if (container.network === 'none') mounts.push({ host: workspace.hosts, target: '/etc/hosts', writable: false })
    if (needsFirewall(container) && runtime !== undefined && workspace.egress !== undefined)
      mounts.push({ host: workspace.egress.resolver, target: '/etc/resolv.conf', writable: false })
    try {
      return await createContainer(
        workspace.engine,
        containerSpec(
          {
            task,
            container,
            imageId: image.id,
            volumes: start.volumes,
            workdir: start.workdir,
            imageLabels: image.labels ?? [],
            command,
            env: dirs.env,
            mounts,
            user: workspace.user,
            cores,
            cpus,
            labels: { ...labels, [LABEL.task]: task.id },
            egressNetwork: workspace.egress?.network,
            systemCalls: workspace.systemCalls?.[devices.length > 0 ? 'withGpus' : 'plain'],
            runtime,
            devices,
            imageEnv: image.env,
            niceness: host.niceness,
            init
          },
          workspace.engine.info
        )
      )
    } catch (error) {
      if (statusOf(error) !== 404) throw error
      workspace.images.forget(container.image)
      throw new ImageGone(errorMessage(error))
    }
  }

  /** The current CPU limit. */
  #cores(): number {
    const { host, container, io } = this.#input
    return Math.min(container.cores ?? host.coresPerSlot, host.cores, io.cores?.() ?? host.cores)
  }

  /** A container that cannot be removed now is removed when the engine is back, or when the node starts again. */
  async #remove(id: string): Promise<void> {
    const { workspace, closing, log } = this.#input.host
    try {
      await removeContainer(workspace.engine, id, closing)
    } catch (error) {
      this.mayStillRun = true
      log(`The container ${id.slice(0, 12)} could not be removed yet: ${errorMessage(error)}`)
    }
  }
}
