import { mkdir, rm } from 'node:fs/promises'
import { constants } from 'node:os'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { commandMode, type CommandPlan, planCommands } from '../../sdk/commands/run.ts'
import type { CommandMode, CommandRequest } from '../../sdk/commands/types.ts'
import { type MappedCommand, programOf } from '../../sdk/template/expand.ts'
import { noteCoordinatorOffline } from '../connection.ts'
import { WaitController } from '../wait-controller.ts'
import { EXIT, printError, say } from '../output.ts'
import { Joblog } from '../../sdk/commands/joblog.ts'
import type { MapOptions } from './options.ts'
import { printCommands, Printer } from './printing.ts'
import { MapProgress } from './progress.ts'
import { type MapWords, commandRequestOf } from './request.ts'
import { printSummary, type Report } from './summary.ts'
import { TERMINAL } from '../terminal.ts'
import { commandCoordinator, commandSlots, withCommandCluster } from '../../sdk/commands/target.ts'
import { haltedSuccessfully } from '../../sdk/commands/halt.ts'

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
    const client = options.dryRun === true ? undefined : await commandCoordinator(TERMINAL, options.data)
    const mode = await commandMode(client, options)
    const request = await commandRequestOf(words, options, {
      env,
      mode,
      slots: async () => await commandSlots(client),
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

/** Without a coordinator, starts a cluster for this call. */
async function runOn(client: Nightshift | undefined, call: Call): Promise<number> {
  const leaving = new WaitController()
  try {
    if (client !== undefined) return await runPlan(client, call, leaving)
    const options = { mode: call.mode, jobs: call.request.jobs, signal: leaving.signal, onTeardownError: printError }
    return await withCommandCluster(TERMINAL, options, async started => await runPlan(started, call, leaving))
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say(leaving.cause)
    return leaving.exitCode
  } finally {
    leaving.close()
  }
}

async function runPlan(client: Nightshift, call: Call, leaving: WaitController): Promise<number> {
  const { words, options, request, plan, output } = call
  if (options.results !== undefined) await makeResultsDirectory(options.results)
  const joblog = options.joblog === undefined ? undefined : new Joblog(options.joblog)
  const progress = new MapProgress(programOf(request.template), plan.pending.length)
  const printer = new Printer(options, isMidLine => progress.clear(isMidLine))
  const isLive = options.lineBuffer === true && options.output !== 'json'
  const summary = await plan
    .run(client, {
      signal: AbortSignal.any([leaving.signal, output.signal]),
      order: isLive ? 'completion' : 'input',
      onOutcome: async outcome => await printer.print(outcome),
      onLiveOutput: isLive ? live => printer.showLive(live) : undefined,
      onEnded: outcome => {
        progress[outcome.exitCode === 0 ? 'succeeded' : 'failed']++
        joblog?.add(outcome)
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
      provideImage: async (name, recipeDir, signal) => {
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
  return summary.succeeded === total || haltedSuccessfully(options.halt, progress) ? EXIT.done : EXIT.jobFailed
}

async function makeResultsDirectory(path: string): Promise<void> {
  await mkdir(path, { recursive: true }).catch((cause: unknown) => {
    throw new NightshiftError('NS_E_USAGE', `cannot create the directory of --results: ${errorMessage(cause)}`, {
      remedy: 'name a directory that you can write to',
      cause
    })
  })
}
