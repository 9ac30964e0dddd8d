import { mkdir, rm } from 'node:fs/promises'
import { availableParallelism, constants } from 'node:os'
import { findCoordinator, ifCoordinatorRunning } from '../../sdk/client/connect.ts'
import { isUnisolated } from '../../sdk/client/isolation.ts'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { ThrowAwayCluster } from '../../cluster/throw-away.ts'
import type { MachineView } from '../../coordinator/reports/views.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { commandMode, type CommandPlan, planCommands } from '../../sdk/commands/run.ts'
import type { CommandMode, CommandRequest } from '../../sdk/commands/types.ts'
import { type MappedCommand, programOf } from '../../sdk/template/expand.ts'
import { noteCoordinatorOffline, noteRemoteCoordinator } from '../connection.ts'
import { WaitController } from '../wait-controller.ts'
import { EXIT, printError, say } from '../output.ts'
import { Joblog } from '../../sdk/commands/joblog.ts'
import { isHalted } from './option-values.ts'
import type { MapOptions } from './options.ts'
import { printCommands, Printer } from './printing.ts'
import { MapProgress } from './progress.ts'
import { type MapWords, commandRequestOf } from './request.ts'
import { printSummary, type Report } from './summary.ts'
import { TERMINAL } from '../terminal.ts'

const NOTHING_RAN: Report = {
  total: 0,
  succeeded: 0,
  failed: [],
  filesWritten: 0,
  notices: [],
  elapsedMs: 0,
  causes: new Map()
}

interface Call {
  readonly words: MapWords
  readonly options: MapOptions
  readonly request: CommandRequest<MappedCommand>
  readonly mode: CommandMode
  readonly plan: CommandPlan<MappedCommand>
  /** aborts with the error when output can no longer be written */
  readonly output: AbortController
}

/** `nightshift map`. Returns the exit code. */
export async function runMap(words: MapWords, options: MapOptions, env = process.env): Promise<number> {
  const output = new AbortController()
  // other commands exit at once on a closed pipe; this one has a job to cancel
  for (const stream of [process.stdout, process.stderr])
    stream.removeAllListeners('error').on('error', error => output.abort(error))
  let spool: string | undefined
  try {
    const client = await runningCoordinator(options)
    const mode = await commandMode(client, options)
    const request = await commandRequestOf(words, options, {
      env,
      mode,
      slots: async () => (await slotsOf(client)) || availableParallelism(),
      spoolDirectory: async () => (spool = await (await import('../../cluster/throw-away.ts')).throwAwayDirectory())
    })
    if (options.dryRun === true) {
      await printCommands(request.commands)
      return EXIT.done
    }
    const plan = request.commands.length === 0 ? undefined : await planCommands(request, mode)
    if (plan === undefined) say('the input is empty: nothing to run')
    else if (plan.skipped > 0) say(`${plan.skipped} of ${request.commands.length} are done already`)
    for (const notice of plan?.notices ?? []) say(notice)
    if (plan !== undefined && plan.pending.length > 0)
      return await runOn(client, { words, options, request, mode, plan, output })
    await printSummary(NOTHING_RAN, options.output, words.all)
    return EXIT.done
  } catch (error) {
    const cause: unknown = output.signal.reason ?? error
    if ((cause as NodeJS.ErrnoException).code === 'EPIPE') return 128 + constants.signals.SIGPIPE
    throw cause
  } finally {
    if (spool !== undefined) await rm(spool, { recursive: true, force: true })
  }
}

async function runningCoordinator({ data, dryRun }: MapOptions): Promise<Nightshift | undefined> {
  if (dryRun === true) return undefined
  const client = data === undefined ? await ifCoordinatorRunning(findCoordinator()) : await findCoordinator(data)
  if (client === undefined) return undefined
  noteRemoteCoordinator(client)
  if (await isUnisolated(client)) say('this cluster was started without isolation: commands can do everything you can')
  return client
}

async function slotsOf(client: Nightshift | undefined): Promise<number> {
  const { machines = [] } = (await client?.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')) ?? {}
  return machines.reduce((sum, { connected, trusted, slots }) => sum + (connected && trusted ? slots : 0), 0)
}

/** Without a coordinator, starts a cluster for this call. */
async function runOn(client: Nightshift | undefined, call: Call): Promise<number> {
  const leaving = new WaitController()
  let cluster: ThrowAwayCluster | undefined
  try {
    if (client === undefined) {
      cluster = await startCluster(call, leaving.signal)
      return await runPlan(await cluster.connect(), call, leaving)
    }
    return await runPlan(client, call, leaving)
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say(leaving.cause)
    return leaving.exitCode
  } finally {
    await cluster?.close().catch(printError)
    leaving.close()
  }
}

async function startCluster({ request, mode }: Call, signal: AbortSignal): Promise<ThrowAwayCluster> {
  const { MAX_WORKERS } = await import('../../cluster/cluster.ts')
  const cores = availableParallelism()
  // an isolated job exceeds the cores only with more workers
  const size =
    mode === 'isolated'
      ? { workers: Math.min(request.jobs ?? cores, MAX_WORKERS) }
      : { slots: cores, containers: false }
  say('no coordinator runs: starting one for this call; "nightshift up" keeps one')
  await (await import('../../sdk/approval/unsandboxed.ts')).warnIfUnsandboxed(TERMINAL)
  return await (await import('../../cluster/throw-away.ts')).throwAwayCluster({ ...size, signal })
}

async function runPlan(client: Nightshift, call: Call, leaving: WaitController): Promise<number> {
  const { words, options, request, plan, output } = call
  const { halt } = options
  if (options.results !== undefined) await makeResultsDirectory(options.results)
  const joblog = options.joblog === undefined ? undefined : new Joblog(options.joblog)
  const stop = { now: new AbortController(), soon: new AbortController() }
  const signal = AbortSignal.any([leaving.signal, output.signal, stop.now.signal])
  const progress = new MapProgress(programOf(request.template), plan.pending.length)
  const printer = new Printer(options, isMidLine => progress.clear(isMidLine))
  const isLive = options.lineBuffer === true && options.output !== 'json'
  const summary = await plan
    .run(client, {
      signal,
      drain: halt === undefined ? undefined : stop.soon.signal,
      order: isLive ? 'completion' : 'input',
      onOutcome: async outcome => await printer.print(outcome),
      onLiveOutput: isLive ? live => printer.showLive(live) : undefined,
      onEnded: outcome => {
        progress[outcome.exitCode === 0 ? 'succeeded' : 'failed']++
        joblog?.add(outcome)
        if (halt !== undefined && isHalted(halt, progress)) stop[halt.when].abort()
      },
      onStatus: ({ waiting }) => progress.setWaiting(waiting),
      onNotice: text => {
        progress.clear()
        say(text)
      },
      onAway: error => {
        progress.clear()
        noteCoordinatorOffline(error)
      },
      provideImage: async (name, recipeDir) => {
        const { provideImage } = await import('../image.ts')
        // it shows its own progress
        progress.clear(true)
        await provideImage(client, name, recipeDir, signal)
        progress.clear()
      }
    })
    .finally(() => {
      progress.close()
      joblog?.close()
    })
  output.signal.throwIfAborted()
  const { total, elapsedMs } = progress
  await printSummary({ ...summary, total, elapsedMs, causes: printer.causes }, options.output, words.all)
  if (leaving.signal.aborted) return leaving.exitCode
  const haltedWell = halt !== undefined && isHalted(halt, progress) && (halt.on === 'success' || progress.failed === 0)
  return summary.succeeded === total || haltedWell ? EXIT.done : EXIT.jobFailed
}

async function makeResultsDirectory(path: string): Promise<void> {
  await mkdir(path, { recursive: true }).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_USAGE', `cannot create the directory of --results: ${errorMessage(cause)}`, {
      remedy: 'name a directory that you can write to',
      cause
    })
  })
}
