import { randomBytes } from 'node:crypto'
import { rm } from 'node:fs/promises'
import { hostname } from 'node:os'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import { allowsUntrustedWorkers } from '../../commands/client/exposure-checks.ts'
import { NightshiftError } from '../../model/errors.ts'
import { newJobId } from '../../model/ids.ts'
import { JobDirectory, type MapJobRecord, type MapJobTarget } from '../../commands/client/jobs/job-directory.ts'
import { saveRequest } from '../../commands/client/jobs/stored-request.ts'
import { checkNesting } from '../../commands/client/nesting.ts'
import { commandMode } from '../../commands/client/run.ts'
import { commandCoordinator, commandSlots } from '../../sdk/command-target.ts'
import type { MappedCommand } from '../../commands/client/template/expand.ts'
import { orUndefined } from '../../util/fallible.ts'
import { EXIT, say } from '../output.ts'
import { TERMINAL } from '../terminal.ts'
import { WaitController } from '../wait-controller.ts'
import { type Call, closedPipeStatus, execute, type MapSettings, watchOutput } from './execute.ts'
import { ignoreHangupUnderNohup } from './hangup.ts'
import { MapJob } from './map-job.ts'
import type { MapOptions } from './options.ts'
import { printCommands } from './printing.ts'
import { type MapWords, commandRequestOf } from './request.ts'
import { parseAssetOptions } from '../../model/asset.ts'

/** `nightshift map`. Returns the exit code. */
export async function runMap(words: MapWords, options: MapOptions, env = process.env): Promise<number> {
  const isTest = options.test === true
  const isDryRun = options.dryRun === true || isTest
  const output = watchOutput()
  const directory = new JobDirectory(newJobId({ bytes: randomBytes }))
  let spool: string | undefined
  let isInputOpen = false
  const spoolDirectory = async (): Promise<string> => {
    if (options.detach !== true || isTest)
      return (spool = await (await import('../../cluster/throw-away.ts')).throwAwayDirectory())
    directory.create()
    return (spool = directory.path)
  }
  try {
    if (isTest && (!allowsUntrustedWorkers(options) || options.determinism === 'none'))
      throw new NightshiftError('NS_E_USAGE', '--test shows how the results of untrusted workers can be compared', {
        remedy: 'add --trust open, and leave out any --determinism none'
      })
    if (!isDryRun) ignoreHangupUnderNohup()
    const needsOwnCluster = isDryRun || (checkNesting() && options.data === undefined)
    let client = needsOwnCluster ? undefined : await commandCoordinator(TERMINAL, options.data)
    const mode = await commandMode(client, { ...options, assets: parseAssetOptions(options.asset) })
    const newRecord = (): MapJobRecord => ({
      id: directory.id,
      round: 1,
      startedAt: Date.now(),
      isDetached: options.detach === true,
      cwd: process.cwd(),
      mode,
      target: targetOf(client),
      host: hostname(),
      format: options.output
    })
    const settings: MapSettings = { typed: words.all, options: { ...options, jobs: undefined } }
    if (options.after !== undefined && !isDryRun) {
      const { detachAfter, waitInForeground } = await import('./after.ts')
      const invocation = { client, words, options, env }
      if (options.detach === true) return await detachAfter(directory, newRecord(), settings, invocation)
      await waitInForeground(invocation)
      // The coordinator may have restarted meanwhile.
      client = await client?.reconnect()
    }
    const slots = async (): Promise<number> => await commandSlots(client)
    const request = await commandRequestOf(words, options, { env, mode, slots, spoolDirectory })
    isInputOpen = request.more !== undefined
    if (isTest && options.dryRun !== true) return await (await import('./test.ts')).testMap(request, words, options)
    if (isDryRun) {
      await printCommands(request.commands)
      return EXIT.done
    }
    const record = newRecord()
    if (record.isDetached) {
      const { detach } = await import('./detached.ts')
      // From here on the job owns its directory.
      spool = undefined
      return await detach(directory, record, env, async () => saveRequest(directory, request, settings))
    }
    const save = (commands: readonly MappedCommand[]): void => {
      // A stream that was too large for memory is deleted with this call, so its commands cannot be retried.
      const needsSpool = spool !== undefined && commands.some(readsFile)
      if (!needsSpool) saveRequest(directory, { ...request, commands }, settings)
    }
    // A retry must have all commands, so nothing is stored while the input is open.
    let all = request.more === undefined ? request.commands : undefined
    const more = request.more && collecting(request.commands, request.more, commands => (all = commands))
    const job = MapJob.inForeground(record, () => all !== undefined && save(all))
    const exitCode = await runInForeground(client, { ...settings, request: { ...request, more }, job, output })
    if (more !== undefined && exitCode !== EXIT.done) orUndefined(() => all !== undefined && save(all))
    return exitCode
  } catch (error) {
    return closedPipeStatus(error, output)
  } finally {
    // An open input would keep this process alive.
    if (isInputOpen) process.stdin.destroy()
    if (spool !== undefined) await rm(spool, { recursive: true, force: true, maxRetries: 3 })
  }
}

function readsFile({ stdin = [] }: MappedCommand): boolean {
  return stdin.some(part => !(part instanceof Uint8Array))
}

/** Passes the batches on, and calls `onEnd` with all commands after the last. */
async function* collecting<C>(
  first: readonly C[],
  batches: AsyncIterable<readonly C[]>,
  onEnd: (all: readonly C[]) => void
): AsyncGenerator<readonly C[]> {
  const seen = [first]
  for await (const batch of batches) {
    seen.push(batch)
    yield batch
  }
  onEnd(seen.flat())
}

function targetOf(client: Nightshift | undefined): MapJobTarget {
  if (client === undefined) return { kind: 'temporary' }
  return client.dataDir === undefined ? { kind: 'login', url: client.url } : { kind: 'local', dataDir: client.dataDir }
}

async function runInForeground(client: Nightshift | undefined, call: Omit<Call, 'stop'>): Promise<number> {
  const leaving = new WaitController(undefined, true)
  let exitCode: number = EXIT.error
  try {
    exitCode = await execute({ ...call, stop: leaving.signal }, async () => client)
    if (leaving.signal.aborted) exitCode = leaving.exitCode
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say(leaving.cause)
    exitCode = leaving.exitCode
  } finally {
    leaving.close()
    call.job.finish(exitCode)
  }
  return exitCode
}
