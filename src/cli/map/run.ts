import { availableParallelism } from 'node:os'
import { findCoordinator } from '../../api/client/connect.ts'
import type { Nightshift } from '../../api/client/nightshift.ts'
import { MAX_WORKERS } from '../../cluster/cluster.ts'
import { throwAwayCluster } from '../../cluster/throw-away.ts'
import type { MachineView } from '../../coordinator/reports/views.ts'
import { counted } from '../../model/words.ts'
import { expectManyListeners } from '../../util/deadline.ts'
import { checkStartOf } from '../../util/files/folder-files.ts'
import { ifItRuns, sayAway, sayElsewhere } from '../connection.ts'
import { warnOfApps, warnOfCluster } from '../consent.ts'
import { claimResultFolder } from '../job/result-folder.ts'
import { Leaving } from '../leaving.ts'
import { EXIT, formatDuration, print, printError, printJson, say } from '../output.ts'
import { Collector } from './collector.ts'
import { FROM_OUTSIDE } from './elsewhere.ts'
import { checkForNetwork, checkForOthers } from './files.ts'
import { openJoblog } from './joblog.ts'
import { isHalted, type MapCommand } from './options.ts'
import { isInOthersImage, mapManifest, mayGoToOthers, programOf, provideImage } from './manifest.ts'
import { MapJobs } from './jobs.ts'
import { namedPaths } from '../../sdk/template/named-paths.ts'
import { FROM_OTHERS, OutputFiles } from './output-files.ts'
import { type MappedCommand, type MapWords, type PreparedMap, prepareMap } from './prepare.ts'
import { Printer } from './printing.ts'
import { MapProgress } from './progress.ts'
import { commandKey, CommandRecord, PlacedFiles } from './record.ts'
import { commandText } from '../../sdk/template/replacement.ts'
import { quoted } from '../../sdk/template/shell-line.ts'

/** `nightshift map`: runs a command for each input, on all machines, and brings back what the commands leave. */
export async function runMap(words: MapWords, options: MapCommand): Promise<number> {
  const cwd = process.cwd()
  const prepared = await prepareMap(words, options, cwd)
  if (options.dryRun === true) {
    for (const { command } of prepared.commands) print(commandText(command.words))
    return EXIT.done
  }
  await checkStartOf('.')
  const sent = [...prepared.commands.flatMap(({ command }) => command.files), ...prepared.base, ...prepared.lists]
  if (mayGoToOthers(options)) await checkForOthers(sent, cwd)
  if (prepared.isOnline && options.network !== true) await checkForNetwork(sent)
  if (options.results !== undefined) await claimResultFolder(options.results)
  const record = await CommandRecord.open(cwd, [prepared.template, options.image ?? ''])
  const goesOn = options.resume === true || options.resumeFailed === true
  const all = keyed(prepared.commands)
  const left = goesOn ? new Map([...all].filter(([key]) => !isOver(record.exitCodeOf(key), options))) : all
  if (left.size < all.size) say(`${all.size - left.size} of ${all.size} are done already`)
  if (left.size === 0) return EXIT.done
  if (sent.some(({ path }) => path.startsWith(`${FROM_OUTSIDE}/`)))
    say(`commands find files of other folders in ${FROM_OUTSIDE}/; what they write beside them comes back there`)
  const leaving = new Leaving()
  try {
    const destination = await openDestination(options, leaving.signal)
    try {
      if (destination.isElsewhere && !mayGoToOthers(options)) await checkForOthers(sent, cwd)
      // not earlier: a call that is refused leaves what an earlier one noted
      if (!goesOn) await record.restart()
      const done = new Set([...all.keys()].filter(key => !left.has(key)))
      return await runCommands({ words, options, prepared, record, left, done, destination, leaving, cwd })
    } finally {
      // the results are here already, or the reason why not
      await destination.close().catch(printError)
    }
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say(`${leaving.cause} before a command ran`)
    return leaving.exitCode
  } finally {
    leaving.close()
  }
}

/** Commands by what they do. Of several that do the same, each counts. */
function keyed(commands: readonly MappedCommand[]): ReadonlyMap<string, MappedCommand> {
  const found = new Map<string, MappedCommand>()
  const counts = new Map<string, number>()
  for (const mapped of commands) {
    const key = commandKey(mapped.command)
    const count = (counts.get(key) ?? 0) + 1
    counts.set(key, count)
    found.set(count === 1 ? key : `${key}-${count}`, mapped)
  }
  return found
}

function isOver(exitCode: number | undefined, { resumeFailed }: MapCommand): boolean {
  return exitCode === 0 || (exitCode !== undefined && resumeFailed !== true)
}

/** Where the commands run. */
interface Destination {
  readonly connect: () => Promise<Nightshift>
  /** commands that it runs at the same time, as far as that is known */
  readonly slots: number
  /** it is on another machine, where `login` led: its machines may be anybody's */
  readonly isElsewhere: boolean
  /** commands may run on workers of other people that it trusts: with results, but not with this user's account */
  readonly hasFriends: boolean
  readonly close: () => Promise<void>
}

/** The coordinator that commands of this user talk to; where none runs, a cluster for this call alone. */
async function openDestination(options: MapCommand, signal: AbortSignal): Promise<Destination> {
  const { data, jobs } = options
  const client = data === undefined ? await ifItRuns(findCoordinator()) : await findCoordinator(data)
  if (client !== undefined) {
    sayElsewhere(client)
    await warnOfCluster(client)
    const { machines } = await client.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')
    const own = machines.filter(({ connected, trusted }) => connected && trusted)
    const slots = own.reduce((sum, machine) => sum + machine.slots, 0)
    return {
      connect: client.reconnect,
      slots: Math.min(jobs ?? Infinity, Math.max(1, slots)),
      isElsewhere: client.isElsewhere,
      hasFriends: await mayGoToFriends(client, options),
      close: async () => {}
    }
  }
  const workers = jobs ?? Math.min(availableParallelism(), MAX_WORKERS)
  say(`no coordinator runs: starting one for this call, with ${counted(workers, 'worker')}; "nightshift up" keeps one`)
  await warnOfApps()
  return { ...(await throwAwayCluster({ workers, signal })), slots: workers, isElsewhere: false, hasFriends: false }
}

async function mayGoToFriends(client: Nightshift, { image, trust }: MapCommand): Promise<boolean> {
  // only own machines run commands without an image
  if (image === undefined || trust === 'local') return false
  return (await client.get<{ readonly trustsOthers?: boolean }>('/v1/computing/status')).trustsOthers === true
}

interface Call {
  readonly words: MapWords
  readonly options: MapCommand
  readonly prepared: PreparedMap
  readonly record: CommandRecord
  /** commands to run, by key */
  readonly left: ReadonlyMap<string, MappedCommand>
  /** keys of the others */
  readonly done: ReadonlySet<string>
  readonly destination: Destination
  readonly leaving: Leaving
  readonly cwd: string
}

async function runCommands(call: Call): Promise<number> {
  const { options, prepared, record, left, done, destination, leaving, cwd } = call
  const startedAt = Date.now()
  const stop = new AbortController()
  expectManyListeners(stop.signal)
  const onLeave = (): void => stop.abort(leaving.signal.reason)
  leaving.signal.addEventListener('abort', onLeave)
  const name = programOf(prepared)
  const progress = new MapProgress(name, left.size)
  const outputs = new OutputFiles(cwd, await PlacedFiles.open(cwd), {
    mayReplace: options.overwrite === true,
    inOthersImage: isInOthersImage(options),
    ofDone: record.pathsOf(done)
  })
  const isLive = options.lineBuffer === true && options.output !== 'json'
  const order = [...left.values()].map(({ args }) => args.seq)
  const printer = new Printer(order, {
    tag: options.tag === true,
    isQuiet: options.output === 'json',
    isLive,
    results: options.results,
    beforeWrite: () => progress.clear()
  })
  const manifest = await mapManifest(prepared, options)
  const joblog = options.joblog === undefined ? undefined : await openJoblog(options.joblog)
  const collector: Collector = new Collector(
    left,
    { record, outputs, printer },
    {
      joblog,
      namedBy: args => namedPaths(prepared.template, args),
      onEnded: isFailed => {
        progress.ended(isFailed)
        const { succeeded, failedCount: failed } = collector
        if (options.halt !== undefined && isHalted(options.halt, { succeeded, failed, total: left.size })) stop.abort()
      }
    }
  )
  const following = { connect: destination.connect, signal: stop.signal, onAway: sayAway }
  const jobs = new MapJobs(
    left,
    { collector, record },
    {
      manifest,
      base: prepared.base,
      settings: {
        tries: options.retries,
        timeoutS: options.timeout,
        clock: !mayGoToOthers(options),
        env: Object.fromEntries((options.env ?? []).map(variable => [variable, process.env[variable] ?? '']))
      },
      config: {
        trust: options.trust ?? 'private',
        allowPartial: true,
        taskTimeout: MOST_SECONDS,
        priority: options.priority,
        parallel: options.jobs
      },
      name: `${name} on ${prepared.inputName}`.slice(0, 150),
      slots: destination.slots,
      // the log of a chunk tells its commands apart only when it has one
      chunk: options.chunk ?? (isLive ? 1 : undefined),
      isLive,
      byOthers: isByOthers(call),
      onChange: job => progress.show(job)
    },
    following
  )
  try {
    if (options.image !== undefined)
      await provideImage(await destination.connect(), options.image, stop.signal, options.trust)
    await jobs.run()
  } catch (error) {
    if (!stop.signal.aborted) throw error
    await jobs.abort().catch(printError)
  } finally {
    leaving.signal.removeEventListener('abort', onLeave)
    await joblog?.close()
    // what is not printed when the user leaves comes again with --resume
    await printer.done().catch((error: unknown) => {
      if (!stop.signal.aborted) throw error
    })
    progress.clear()
  }
  return report(call, collector, outputs, Date.now() - startedAt)
}

/** Whether results may come from machines of others. */
function isByOthers({ options, destination }: Call): boolean {
  return mayGoToOthers(options) || destination.isElsewhere || destination.hasFriends
}

/** Longest time that a chunk may take, seconds. */
const MOST_SECONDS = 86_400

/** Most failures that are shown by themselves. */
const MOST_SHOWN = 10

function report(call: Call, collector: Collector, outputs: OutputFiles, ms: number): number {
  const { options, left, leaving } = call
  const failures = collector.failures()
  const { succeeded } = collector
  const isWhole = succeeded === left.size
  const exitCode = leaving.signal.aborted ? leaving.exitCode : isWhole ? EXIT.done : EXIT.jobFailed
  if (options.output === 'json') {
    printJson({
      total: left.size,
      succeeded,
      failed: failures.map(({ command: { args, command }, why }) => ({
        seq: args.seq,
        command: commandText(command.words),
        why
      })),
      files: outputs.count
    })
    return exitCode
  }
  const files = outputs.count === 0 ? '' : `, ${counted(outputs.count, 'file')} written`
  say(`${succeeded} of ${left.size} done in ${formatDuration(ms)}${files}`)
  if (outputs.setAside.length > 0)
    say(`${namesOf(outputs.setAside)} of yours got the ending .old; --overwrite replaces such files`)
  if (outputs.kept.length > 0)
    say(
      `${namesOf(outputs.kept)} of yours stayed: ` +
        'what commands wrote there got the ending .new; --overwrite replaces such files'
    )
  if (outputs.unnamed.length > 0)
    say(
      `${namesOf(outputs.unnamed)} went to ${FROM_OTHERS}/, as the command does not name such files; ` +
        `if you trust ${isByOthers(call) ? 'the machines' : 'who made the image'}, --overwrite puts them among yours`
    )
  if (outputs.replaced.length > 0)
    say(
      `${isByOthers(call) ? 'machines of others' : 'the image'} ` +
        `replaced ${namesOf(outputs.replaced)} of an earlier call`
    )
  if (outputs.leftOut.length > 0)
    say(
      `${namesOf(outputs.leftOut)} left out: ` +
        (isByOthers(call)
          ? 'only a coordinator on this machine, with your own machines, may send such files'
          : 'other programs obey such files; if you trust who made the image, --overwrite puts them in place')
    )
  if (outputs.contested.length > 0)
    say(
      `several commands wrote ${namesOf(outputs.contested)}: ` +
        'each is kept, with a number; {#} in a name tells them apart'
    )
  if (failures.length > 0) say(`${failures.length} failed:`)
  for (const { command, why } of failures.slice(0, MOST_SHOWN)) say(`  ${commandText(command.command.words)}: ${why}`)
  if (failures.length > MOST_SHOWN) say(`  and ${failures.length - MOST_SHOWN} more; --joblog FILE lists all`)
  if (!isWhole) {
    const missing = succeeded + failures.length < left.size
    say(
      `${missing ? 'to go on' : 'to run only these again'}: ` +
        againText(call, missing ? '--resume' : '--resume-failed')
    )
  }
  return exitCode
}

function namesOf(paths: readonly string[]): string {
  const [first = '', ...others] = new Set(paths)
  return others.length === 0 ? first : `${first} and ${counted(others.length, 'other file')}`
}

/** The same command line, with an option that leaves out what is done. */
function againText({ words }: Call, option: string): string {
  const before = words.all.filter(word => word !== '--resume' && word !== '--resume-failed')
  return ['nightshift', 'map', option, ...before.map(quoted)].join(' ')
}
