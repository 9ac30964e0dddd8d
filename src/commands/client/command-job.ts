import { delimiter, join } from 'node:path'
import { StringDecoder } from 'node:string_decoder'
import { requestWithReconnect, type ReconnectOptions, followItems } from '../../sdk/client/follow.ts'
import type { JobClient } from '../../sdk/client/jobs-api.ts'
import { containsPath, tryStat } from '../../fs/entries.ts'
import { realLocation } from '../../fs/rooted-dir.ts'
import type * as Wire from '../../model/command.ts'
import { asNightshiftError, type ErrorCode, errorMessage, NightshiftError } from '../../model/errors.ts'
import { deadline } from '../../util/deadline.ts'
import { interruptedInPlace, reportUnknownEffects } from './interruptions.ts'
import { directExec } from './template/direct-exec.ts'
import { ConflictResolver } from './conflicts/resolver.ts'
import { keepEarlierTry } from './earlier-tries.ts'
import { eventGroups } from './event-groups.ts'
import { jobSpec } from './job-spec.ts'
import { commandLabel } from './notices.ts'
import type { CommandSession } from './session.ts'
import type { PlannedTask } from './tasks.ts'
import { type FilledCommand, type CommandRequest, SHELL } from './types.ts'
import { canWriteWithin, commandFiles, listSnapshot } from './view.ts'
import { addNotices, earlierTryOf, endingOf, observedEffects, receiveResult } from './wire-results.ts'
import { ignoreCodes } from '../../util/fallible.ts'

const ROUTE = '/v1/computing/commands'
/** The coordinator keeps submitted commands in memory, so they go in pages as results come back. */
const PAGE = { commands: 1000, bytes: 2 * 1024 ** 2 } as const
const MAX_OUTSTANDING = { commands: 4000, bytes: 48 * 1024 ** 2 } as const
/** Results share a journal write and an acknowledgement, which cost several times as much as a small commit. */
const GROUP_WINDOW_MS = 100
const MAX_FAILED_REOPENINGS = 5
const CANCEL_TIMEOUT_MS = 8000
/** How long the commands of a detached job are kept for a process that continues it. */
const DETACHED_READER_TIMEOUT_MS = 7 * 86_400_000

type EventOf<T> = Extract<Wire.CommandEvent, { type: T }>

/**
 * Runs commands on the user's own machines. The coordinator stores nothing of them. After its restart, or one of this
 * process, the job is created again under the same id with what is not committed, and adopts what workers still hold.
 *
 * Commands may be added while the job runs. A job's writable directories are fixed, so if a new command needs another
 * one, the job ends with those that it has, and is created again for the rest.
 */
export class CommandJob<C extends FilledCommand> {
  readonly #request: CommandRequest<C>
  readonly #session: CommandSession<C>
  readonly #resolver: ConflictResolver<C>
  readonly #tasks: Map<number, PlannedTask<C>>
  #total: number
  readonly #following: ReconnectOptions<JobClient>
  readonly #shell: string
  readonly #directExec: ReturnType<typeof directExec>
  readonly #baseFiles: readonly string[]
  readonly #decoders = new Map<number, Map<string, StringDecoder>>()
  #client: JobClient
  #job: Wire.CreatedCommandJob = { id: '', blobDir: '' }
  #unsent: PlannedTask<C>[] = []
  /** bytes of each submitted command that has no result yet, by seq */
  readonly #outstanding = new Map<number, number>()
  #outstandingBytes = 0
  /** when each of them was first submitted */
  readonly #submittedAt = new Map<number, number>()
  /** results have left `#outstanding`, and their reruns have not yet entered it */
  #isTaking = false
  #sentToAll: ReadonlySet<string> = new Set()
  #isDraining = false
  /** commands were submitted to a job that has not ended in order */
  #wasCutShort = false
  /** the coordinator has been told so */
  #isOneAtATime = false
  #isInputOpen: boolean
  /** those of the current spec */
  #writable: readonly string[] = []
  /** added commands wait for a spec with more writable directories */
  #isOutgrown = false
  /** the coordinator's job exists, and has not been closed */
  #takesCommands = false
  #submitting = Promise.resolve()
  /** since the job last sent an event */
  #failedReopenings = 0

  /** @param total the commands of the whole job, with those of its earlier runs */
  constructor(
    client: JobClient,
    request: CommandRequest<C>,
    session: CommandSession<C>,
    tasks: readonly PlannedTask<C>[],
    total: number
  ) {
    this.#total = total
    this.#isInputOpen = request.more !== undefined
    this.#client = client
    this.#request = request
    this.#session = session
    this.#resolver = new ConflictResolver(session, request.tries)
    this.#tasks = new Map(tasks.map(task => [task.command.seq, task]))
    const connect = async (): Promise<JobClient> => (this.#client = await client.reconnect())
    this.#following = { connect, signal: session.signal, onAway: session.events.onAway }
    const searched = ((request.env ?? process.env)['PATH'] ?? '').split(delimiter)
    this.#directExec = directExec(request.env ?? process.env)
    this.#shell = searched.some(bin => tryStat(join(bin, 'bash')) !== undefined) ? 'bash' : '/bin/sh'
    this.#baseFiles = (request.base ?? []).map(({ hostPath }) => session.context.list.root.display(hostPath))
  }

  get wasAccepted(): boolean {
    return this.#job.id !== ''
  }

  /** Takes commands of `CommandRequest.more`. */
  add(tasks: readonly PlannedTask<C>[]): void {
    for (const task of tasks) this.#tasks.set(task.command.seq, task)
    this.#total += tasks.length
    const { list } = this.#session.context
    this.#isOutgrown ||= this.#request.inPlace !== true && !canWriteWithin(list, tasks, this.#writable)
    if (!this.#isOutgrown) this.#unsent = tasks.toReversed().concat(this.#unsent)
    // The event loop throws the error, when it submits next.
    this.#submitMore().catch(() => undefined)
  }

  endInput(): void {
    this.#isInputOpen = false
    this.add([])
  }

  async run(): Promise<void> {
    const session = this.#session
    const { journal, notices } = session.context
    let spec = jobSpec(this.#request, session)
    const wasSubmitted = journal.runsOfJob.some(run => journal.isOfRound(run) && run.submitted !== undefined)
    this.#wasCutShort = wasSubmitted
    for (;;) {
      this.#takesCommands = false
      await this.#submitting.catch(() => undefined)
      this.#submitting = Promise.resolve()
      if (session.events.drain?.aborted === true) return await this.#cancel()
      try {
        if ((wasSubmitted || this.wasAccepted) && (await this.#wasAborted()))
          return notices.line(`job ${journal.job.id} was aborted`)
        if (this.#isOutgrown) spec = jobSpec(this.#request, session)
        const left = [...this.#tasks.values()].filter(task => !session.hasResult(task))
        const { state } = await this.#runOnce(spec, left)
        if (state === 'CANCELLED' || !this.#isOutgrown) return
      } catch (error) {
        const isForgotten = ['NS_E_JOB_STATE', 'NS_E_JOB_UNKNOWN'].includes(asNightshiftError(error).code)
        const isLast = ++this.#failedReopenings > MAX_FAILED_REOPENINGS
        // Only a coordinator that adopts commands can continue in place, and it refuses where that is not safe.
        const isUnsafe = spec.inPlace === true && (isLast || this.#job.id !== journal.job.id)
        if (!isForgotten || isLast || isUnsafe) {
          await this.#cancel()
          throw isForgotten && isUnsafe ? interruptedInPlace(error) : error
        }
        if (this.#failedReopenings === 1) session.events.onNotice?.('the coordinator restarted: the job continues')
      }
    }
  }

  /** Whether the user aborted the job while this client was not connected to it. */
  async #wasAborted(): Promise<boolean> {
    const { id } = this.#session.context.journal.job
    const job = await requestWithReconnect(this.#following, async client => await client.jobs.get(id)).catch(
      ignoreCodes('NS_E_JOB_UNKNOWN')
    )
    return job?.state === 'CANCELLED' && job.error === undefined
  }

  async #runOnce(spec: Wire.CommandJobSpec, tasks: readonly PlannedTask<C>[]): Promise<EventOf<'end'>> {
    this.#writable = spec.writable ?? []
    this.#isOutgrown = false
    this.#unsent = tasks.toReversed()
    this.#resolver.reset()
    this.#isTaking = false
    this.#outstanding.clear()
    this.#outstandingBytes = 0
    const { events, context, committer, counts } = this.#session
    const { id, isDetached } = context.journal.job
    const mayHaveActed = spec.network !== false && spec.inPlace !== true && tasks.length > 0 && this.#wasCutShort
    const page = mayHaveActed ? { close: false } : this.#nextPage()
    const created = await this.#post<Wire.CreatedCommandJob & { readonly commitLog?: string }>(ROUTE, {
      spec,
      oneAtATime: this.#isOneAtATime,
      id,
      readerTimeoutMs: isDetached === true ? DETACHED_READER_TIMEOUT_MS : undefined,
      progress: { ...counts, total: this.#total },
      ...page
    })
    const { commitLog } = created
    this.#job = created
    this.#takesCommands = !page.close
    context.journal.add([{ type: 'submitted', commitLog }])
    if (commitLog !== undefined) committer.log.open(commitLog)
    if (spec.network !== false) context.journal.sync()
    if (mayHaveActed && created.isReopened !== true) reportUnknownEffects(this.#request, context.notices)
    this.#wasCutShort = true
    events.onStatus?.({ jobId: this.#job.id })
    // Commands may have been added during the request.
    if (this.#request.more !== undefined || mayHaveActed) this.add([])
    const onDrain = (): void => void this.#drain().catch(() => undefined)
    events.drain?.addEventListener('abort', onDrain)
    const end = await this.#follow(spec).finally(() => events.drain?.removeEventListener('abort', onDrain))
    this.#wasCutShort = false
    this.#session.lost = end.lost ?? this.#session.lost
    for (const { name, dropped } of end.machines)
      if (dropped !== undefined) context.notices.line(`${name} was dropped from this job: ${dropped}`)
    if (end.error !== undefined)
      throw new NightshiftError(end.error.code as ErrorCode, end.error.message, { remedy: end.error.remedy })
    if (end.state === 'CANCELLED' && !this.#isDraining) context.notices.line(`job ${this.#job.id} was aborted`)
    return end
  }

  async #follow({ lockstep }: Wire.CommandJobSpec): Promise<EventOf<'end'>> {
    const { events, signal } = this.#session
    for (;;) {
      const stream = followItems<Wire.CommandEvent>(`${ROUTE}/${this.#job.id}/events`, this.#following)
      const windowMs = lockstep === true ? 0 : GROUP_WINDOW_MS
      for await (const group of eventGroups(stream, windowMs, gathered => this.#isUrgent(gathered))) {
        const taken: number[] = []
        this.#isTaking = true
        for (const event of group) {
          if (event.type === 'result') {
            await this.#take(event.result)
            taken.push(event.result.seq)
          } else if (event.type === 'output') this.#showOutput(event)
          else if (event.type === 'notice') events.onNotice?.(event.message)
          else if (event.type === 'status') {
            this.#failedReopenings = 0
            this.#session.lost = event.lost ?? this.#session.lost
            events.onStatus?.({ jobId: this.#job.id, ...event })
          }
        }
        await this.#session.commit()
        signal.throwIfAborted()
        const end = group.find(event => event.type === 'end')
        if (end === undefined && events.drain?.aborted === true) await this.#drain()
        if (end === undefined && !this.#isDraining) await this.#submitReruns()
        this.#isTaking = false
        // Deferred writes wait for the end of the job, which an open input may put off for ever.
        if (taken.length > 0 && this.#waitsForInput) await this.#session.committer.settle()
        const seqs = taken.filter(seq => !this.#outstanding.has(seq))
        if (seqs.length > 0) await this.#post(`${ROUTE}/${this.#job.id}/ack`, { seqs })
        if (end !== undefined) return end
        if (group.some(({ type }) => type === 'snapshot-wanted')) await this.#sendSnapshot().catch(ignoreIfEnded)
        await this.#submitMore()
      }
    }
  }

  /** A rerun or the end of the job may be waiting for the last event of this group. */
  #isUrgent(group: readonly Wire.CommandEvent[]): boolean {
    const last = group.at(-1)
    if (last?.type !== 'result') return last?.type === 'end' || last?.type === 'snapshot-wanted'
    if (this.#resolver.attemptsBefore(last.result.seq) !== undefined) return true
    const { size } = this.#outstanding
    return group.length >= size && group.filter(({ type }) => type === 'result').length >= size
  }

  async #take(result: Wire.CommandResult): Promise<void> {
    const { seq } = result
    const session = this.#session
    const task = this.#tasks.get(seq)
    // A new reader gets unacknowledged results again.
    const isRepeated = !this.#outstanding.has(seq) || result.attempts <= (this.#resolver.attemptsBefore(seq) ?? -1)
    if (task === undefined || isRepeated) return
    const submittedAt = this.#submittedAt.get(seq) ?? 0
    this.#outstandingBytes -= this.#outstanding.get(seq) ?? 0
    this.#outstanding.delete(seq)
    this.#submittedAt.delete(seq)
    this.#decoders.delete(seq)
    const isInPlace = this.#request.inPlace === true
    addNotices(session.context, result)
    try {
      if (result.earlier !== undefined)
        await keepEarlierTry(session.context, task, earlierTryOf(result.earlier, this.#job.blobDir))
      const received = {
        ...(await receiveResult(session.context, result, this.#job.blobDir)),
        wasSent: result.usedSnapshot && ((path: string) => this.#wasSent(task, path)),
        effects: isInPlace ? observedEffects(session.context, task) : undefined
      }
      const { fileAccesses: accesses, outsideRuns = 0 } = result
      if (outsideRuns > 1) session.context.notices.file('repeated', commandLabel(task.command))
      await this.#resolver.take({ task, result: received, accesses, outsideRuns, submittedAt })
    } catch (error) {
      // A restart takes the blobs with it. Then this throws, and the command is resubmitted.
      await this.#post(`${ROUTE}/${this.#job.id}/ack`, { seqs: [] })
      const remedy = error instanceof NightshiftError ? `; ${error.remedy}` : ''
      session.lose(task, `its result could not be written: ${errorMessage(error)}${remedy}`, endingOf(result))
      this.#resolver.release(seq)
    }
  }

  /** Submits the reruns that are due. That also releases the results that they follow. */
  async #submitReruns(): Promise<void> {
    let commands: Wire.CommandSpec[] = []
    let bytes = 0
    const runs = await this.#resolver.next()
    if (this.#resolver.needsOneAtATime && !this.#isOneAtATime) {
      this.#isOneAtATime = true
      await this.#post(`${ROUTE}/${this.#job.id}/tasks`, { oneAtATime: true })
    }
    for (const [i, { task, attempts, replaces, files }] of runs.entries()) {
      const { files: named = [], ...command } = this.#commandOf(task)
      const rerun = { ...command, files: [...new Set([...named, ...files])], rerun: { attempts, replaces } }
      commands.push(rerun)
      bytes += this.#countOutstanding(rerun)
      if (commands.length < PAGE.commands && bytes < PAGE.bytes && i < runs.length - 1) continue
      await this.#post(`${ROUTE}/${this.#job.id}/tasks`, { commands })
      commands = []
      bytes = 0
    }
  }

  #wasSent(task: PlannedTask<C>, path: string): boolean {
    const { list, isSequential } = this.#session.context
    if (this.#sentToAll.has(list.root.display(path))) return true
    const sent = commandFiles(list, task, isSequential).map(name => list.root.locate(name))
    return sent.some(named => named === path || containsPath(realLocation(named), path))
  }

  #showOutput({ seq, attempt, stream, data }: EventOf<'output'>): void {
    const task = this.#tasks.get(seq)
    if (task === undefined || this.#session.hasResult(task)) return
    const decoders = this.#decoders.get(seq) ?? new Map<string, StringDecoder>()
    const decoder = decoders.get(`${stream}${attempt}`) ?? new StringDecoder()
    this.#decoders.set(seq, decoders.set(`${stream}${attempt}`, decoder))
    const bytes = Buffer.from(data, 'base64')
    const text = decoder.write(bytes)
    const { command } = task
    this.#session.events.onLiveOutput?.({ command, epoch: attempt, stream, text, bytes, isUntrusted: false })
  }

  #nextPage(): { readonly commands: readonly Wire.CommandSpec[]; readonly close: boolean } {
    const commands: Wire.CommandSpec[] = []
    const maxBytes = this.#outstandingBytes + PAGE.bytes
    while (commands.length < PAGE.commands && this.#outstandingBytes < maxBytes) {
      const task = this.#unsent.pop()
      if (task === undefined) break
      const command = this.#commandOf(task)
      if (!this.#submittedAt.has(command.seq)) this.#submittedAt.set(command.seq, Date.now())
      this.#countOutstanding(command)
      commands.push(command)
    }
    return { commands, close: this.#hasSentAll }
  }

  #commandOf(task: PlannedTask<C>): Wire.CommandSpec {
    const { list, isSequential } = this.#session.context
    const { seq, words, env, stdin, checkpointPatterns } = task.command
    return {
      seq,
      argv: this.#directExec(words).map(word => (word === SHELL ? this.#shell : word)),
      env,
      files: [...new Set([...commandFiles(list, task, isSequential), ...this.#baseFiles])],
      checkpointPatterns: checkpointPatterns?.slice(),
      stdin: stdin?.map(part =>
        part instanceof Uint8Array
          ? { data: Buffer.from(part).toString('base64') }
          : { path: part.hostPath, offset: part.start, size: part.end - part.start }
      )
    }
  }

  /** Returns the command's bytes. */
  #countOutstanding(command: Wire.CommandSpec): number {
    const bytes = JSON.stringify(command).length + 8 * command.argv.length
    this.#outstanding.set(command.seq, bytes)
    this.#outstandingBytes += bytes
    return bytes
  }

  get #waitsForInput(): boolean {
    return this.#isInputOpen && this.#outstanding.size + this.#resolver.waiting + this.#unsent.length === 0
  }

  /** Any result may call for a rerun, unless commands run in place. */
  get #hasSentAll(): boolean {
    const mayRerun =
      this.#request.inPlace !== true && (this.#isTaking || this.#outstanding.size + this.#resolver.waiting > 0)
    return !mayRerun && this.#unsent.length === 0 && (!this.#isInputOpen || this.#isOutgrown)
  }

  /** One request at a time, so that the one that closes the job comes last. */
  async #submitMore(): Promise<void> {
    this.#submitting = this.#submitting.then(async () => await this.#sendPages().catch(ignoreIfEnded))
    await this.#submitting
  }

  async #sendPages(): Promise<void> {
    while (
      this.#takesCommands &&
      (this.#unsent.length > 0 || this.#hasSentAll) &&
      !this.#isDraining &&
      this.#outstanding.size + this.#resolver.waiting < MAX_OUTSTANDING.commands &&
      this.#outstandingBytes < MAX_OUTSTANDING.bytes
    ) {
      const page = this.#nextPage()
      this.#takesCommands = !page.close
      await this.#post(`${ROUTE}/${this.#job.id}/tasks`, page)
    }
  }

  async #sendSnapshot(): Promise<void> {
    const { list, writers } = this.#session.context
    const snapshot = listSnapshot(list, path => writers.has(path))
    this.#sentToAll = new Set([...('paths' in snapshot ? snapshot.paths : []), ...this.#baseFiles])
    await requestWithReconnect(
      this.#following,
      async client => await client.put(`${ROUTE}/${this.#job.id}/snapshot`, snapshot)
    )
  }

  async #drain(): Promise<void> {
    this.#isDraining = true
    await this.#post(`${ROUTE}/${this.#job.id}/cancel`, { running: 'finish' }).catch(ignoreIfEnded)
  }

  /** Best effort: the coordinator also cancels a job whose client is gone. */
  async #cancel(): Promise<void> {
    const id = this.wasAccepted ? this.#job.id : this.#session.context.journal.job.id
    const client = this.#client.within(deadline(CANCEL_TIMEOUT_MS))
    await client.post(`${ROUTE}/${id}/interrupt`, {}).catch(() => undefined)
    await client.post(`/v1/computing/jobs/${id}/abort`, {}).catch(() => undefined)
  }

  /** Rediscovers the coordinator only after a failure, because discovery costs more than the request. */
  async #post<T>(path: string, body: unknown): Promise<T> {
    const known = [this.#client]
    const connect = async (): Promise<JobClient> => known.pop() ?? (await this.#following.connect())
    const { signal } = this.#session
    return await requestWithReconnect({ ...this.#following, connect }, async client =>
      client.within(signal).post<T>(path, body)
    )
  }
}

/** The event stream tells whether the job has ended or was forgotten. */
const ignoreIfEnded = ignoreCodes('NS_E_JOB_STATE')
