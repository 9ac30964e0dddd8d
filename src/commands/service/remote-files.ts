import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { relative } from 'node:path'
import { observedFailure } from '../runtime/caller/verdict.ts'
import { resultOfFailure, transferFailure, withRemoteHint } from '../scheduler/results.ts'
import type { JobMachine } from '../scheduler/task.ts'
import type { CommandFailure, CommandJobSpec, CommandResult, CommandSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import type {
  Assignment,
  SchedulingMessage,
  SnapshotEntry,
  ViewOffer,
  WorkerJobMessage
} from '../../protocol/commands.ts'
import { isLowerLevel, ownCpuLevel } from '../shared/cpu-level.ts'
import { hiddenDirectories } from '../shared/environment.ts'
import { machineFailure } from '../runtime/supervise.ts'
import { blobsOf } from './event-queue.ts'
import type { JobScratch } from './job-directory.ts'
import type { JobMember } from './job-member.ts'
import { JobPython } from './job-python.ts'
import { PersistentJob } from './persistent/persistent-job.ts'
import { type FileSource, ProjectFiles } from './project-files.ts'
import { SharedView, type SharingHooks } from './sharing/shared-view.ts'
import { basefilesOf } from './sharing/sharing-rules.ts'

/** How long an in-place job waits for other machines to look for their nonce files. */
const MAX_PROBE_MS = 1000
const MAX_NOTICES_OF_FILES = 5
const MAX_NAMED_CREDENTIALS = 20

type FileMessage = Extract<WorkerJobMessage, { type: 'file-query' | 'fetch' | 'blob' | 'checkpoint' }>

interface Hooks {
  readonly askForSnapshot: () => void
  readonly refuse: (member: JobMember, reason: string | undefined) => void
  readonly notify: (message: string) => void
  readonly hasCaller: SharingHooks['hasCaller']
}

/**
 * What a job exchanges with other machines. One that has mounted the caller's file system needs only standard input
 * and checkpoints. If the job shares a snapshot instead, they get that, and each command's files.
 */
export class RemoteFiles {
  readonly persistent: PersistentJob | undefined
  readonly #spec: CommandJobSpec
  readonly #directory: JobScratch
  readonly #files: ProjectFiles
  readonly #python: JobPython
  readonly #view: SharedView
  readonly #hooks: Hooks
  readonly #waiting = new Set<JobMember>()
  readonly #fileNotices = new Set<string>()
  /** in place: those that have just joined */
  #newcomers: readonly JobMember[] = []
  /** the reason, if there can be none */
  #snapshot: readonly SnapshotEntry[] | string | undefined

  constructor(spec: CommandJobSpec, dataDir: string, directory: JobScratch, hooks: Hooks) {
    const hidden = hiddenDirectories([dataDir], [spec.cwd])
    this.#spec = spec
    this.#hooks = hooks
    this.#directory = directory
    this.#files = new ProjectFiles(spec.cwd, hidden, basefilesOf(spec))
    this.#python = new JobPython(spec, this.#files)
    this.#view = new SharedView(spec, dataDir, {
      hasCaller: hooks.hasCaller,
      onCredential: path => this.#announceShared(path)
    })
    this.persistent = spec.persistent && new PersistentJob(spec, directory, hidden, this.#files)
  }

  /** Call before new commands are scheduled. */
  admit(commands: readonly CommandSpec[]): void {
    this.persistent?.admit(commands)
    this.#python.observe(commands)
    if (commands.length > 0) this.expireViews()
  }

  /** Tasks that are sent from now on see what has been written so far. */
  expireViews(): void {
    this.#view.epoch++
  }

  /** Call before a result is delivered. */
  finished({ seq, changes }: CommandResult): void {
    this.#view.retainVersions(changes)
    this.#files.finished(seq)
  }

  close(): void {
    this.#python.close()
    this.#view.close()
  }

  /** For the tracker, which cannot tell a prefetch from a read. */
  sourceFor(machine: JobMachine): FileSource {
    return this.#view.sourceFor(machine, this.#files, true)
  }

  /** May return a notice. */
  handle(member: JobMember, message: FileMessage, payload: Uint8Array): string | undefined {
    if (message.type === 'checkpoint') return this.#takeCheckpoint(member, message)
    if (message.type === 'blob') this.#directory.writeBlob(message, payload)
    else if (message.type === 'fetch') {
      const { keys, isPrefetch = false } = message
      member.upload(keys, this.#view.sourceFor(member.machine, this.#files, isPrefetch), isPrefetch)
    } else
      void this.#view.answer(member.machine, message.id, message.query).then(answer => {
        if (!member.isClosed) member.to.send(answer)
      })
    return undefined
  }

  setSnapshot({ paths = [], refused }: { readonly paths?: readonly string[]; readonly refused?: string }): void {
    if (this.#snapshot === undefined && this.persistent === undefined)
      this.#useSnapshot(refused ?? this.#files.offerSnapshot([...paths, ...(this.#spec.writable ?? [])]))
  }

  get viewOffer(): ViewOffer | undefined {
    return this.#view.offer
  }

  /** Call when a worker joins. */
  expect(member: JobMember): void {
    if (this.#spec.inPlace === true) this.#newcomers = [...this.#newcomers, member]
  }

  /** Whether a machine may still be looking for its nonce file, which commands must not see. */
  isProbing(now: number): boolean {
    this.#newcomers = this.#newcomers.filter(
      ({ machine }) => machine.state === 'preparing' && now - machine.joinedAt < MAX_PROBE_MS
    )
    return this.#newcomers.length > 0
  }

  /** Takes the request of a worker that was offered no view. */
  prepare(member: JobMember): void {
    const { placement, inPlace, cwd } = this.#spec
    const { refuse, askForSnapshot } = this.#hooks
    if (placement === 'local' || this.#view.offer !== undefined) refuse(member, undefined)
    else if (this.#spec.needsView === true) refuse(member, 'NIGHTSHIFT_SHARE is "snapshot", which this job cannot use')
    else if (inPlace === true) {
      try {
        member.probe(cwd)
      } catch (error) {
        refuse(member, `it could not be checked for a shared file system: ${errorMessage(error)}`)
      }
    } else if (typeof this.#snapshot === 'string') refuse(member, this.#snapshot)
    else if (this.#snapshot !== undefined) void this.#sendSnapshot(member, this.#snapshot)
    else {
      this.#waiting.add(member)
      if (this.persistent === undefined) askForSnapshot()
      else void this.persistent.listSnapshot().then(snapshot => this.#useSnapshot(snapshot))
    }
  }

  /** A machine with the view runs the caller's programs, which may be built for the caller's CPU. */
  async compareCpu({ machine }: JobMember, level: string): Promise<void> {
    const own = await ownCpuLevel()
    if (!isLowerLevel(level, own)) return
    this.#hooks.notify(
      `${machine.offer.name} has a CPU of level ${level}, and this machine ${own}: ` +
        'a program built with -march=native may die there of an illegal instruction'
    )
  }

  /** Sends an assignment with its files. Returns a failed result if they cannot be listed. */
  send(member: JobMember, message: SchedulingMessage): CommandResult | undefined {
    const { to, machine } = member
    if (member.hasView && message.type === 'run') {
      if (message.assignment.command.rerun !== undefined || message.assignment.seesCommits === true) this.#view.epoch++
      const assignment = this.persistent?.describe(message.assignment) ?? this.#files.attach(message.assignment)
      const hasCaller = this.#hooks.hasCaller()
      const named = message.assignment.command.files
      const forView = { entries: [], epoch: this.#view.epoch, hasCaller, prefetch: this.#view.prefetchFor(machine) }
      to.send({ type: 'run', assignment: { ...this.#withCheckpoint(assignment), ...forView, named } })
    } else if (this.persistent !== undefined && !member.hasView) {
      const prepared = this.persistent.forRemote(
        message.type === 'run' ? { type: 'run', assignment: this.#withCheckpoint(message.assignment) } : message
      )
      member.outbox = Promise.all([prepared, member.outbox]).then(([next]) => to.send(next))
    } else if (message.type !== 'run') to.send(message)
    else {
      const failure = this.#sendWithFiles(member, message.assignment)
      return failure && resultOfFailure(message.assignment.command.seq, machine.offer.name, failure, Date.now())
    }
    return undefined
  }

  /** As in the view, a command that needs a credential moves to this machine if it can. */
  #sendWithFiles({ to }: JobMember, assignment: Assignment): CommandFailure | undefined {
    let failure: CommandFailure | undefined
    const mayShare = (path: string): boolean => {
      if (this.#hooks.hasCaller()) failure = observedFailure({ kind: 'withheld', path })
      else this.#announceShared(path)
      return failure === undefined
    }
    try {
      const entries =
        this.#spec.inPlace === true ? [] : this.#files.offerNamed(assignment.command.files ?? [], mayShare)
      if (failure === undefined)
        to.send({ type: 'run', assignment: this.#withCheckpoint(this.#files.attach(assignment, entries)) })
      return failure
    } catch (error) {
      return transferFailure(errorMessage(error))
    }
  }

  /** Returns the result as it counts, or undefined if its content is gone and the command has to run again. */
  settle(member: JobMember, sent: CommandResult): CommandResult | undefined {
    const isIncomplete = member.adopted.delete(sent.seq) && !this.#directory.hasContentOf(sent)
    const error = this.#directory.transferError(sent) ?? (isIncomplete ? 'its output is gone' : undefined)
    if (error !== undefined) this.#directory.removeBlobs(blobsOf(sent))
    if (isIncomplete && this.#spec.inPlace !== true) return undefined
    const whole =
      error === undefined ? sent : resultOfFailure(sent.seq, sent.machine, machineFailure(error), Date.now())
    return member.machine.isLocal ? whole : this.#checkRemote(member, whole)
  }

  /** Checks a result against the caller's files, or explains what the machine has missed. */
  #checkRemote({ machine, hasView }: JobMember, result: CommandResult): CommandResult {
    if (this.#spec.inPlace === true) return result
    const isWanted = (machine.assigned.get(result.seq)?.state ?? 'done') !== 'done'
    if (result.failure?.code === 'NEEDS_CALLER' && result.hasConnected !== true) this.#announceMove(result.failure)
    if (!hasView)
      return { ...(this.persistent?.settle(result, isWanted) ?? withRemoteHint(result)), usedSnapshot: true }
    return { ...(this.persistent?.settle(result, isWanted, this.#view) ?? result), usedView: true }
  }

  /** Returns a notice if the checkpoint could not be stored. */
  #takeCheckpoint({ machine, to }: JobMember, { seq, blob }: { seq: number; blob: string }): string | undefined {
    const task = machine.assigned.get(seq)
    to.send({ type: 'checkpoint-received', blob })
    if (task === undefined || task.state === 'done') {
      this.#directory.removeBlobs([blob])
      return undefined
    }
    const error = this.#directory.storeCheckpoint(blob, task.command)
    return error && `a checkpoint did not reach the coordinator: ${error}`
  }

  #announceMove({ message, advice }: CommandFailure): void {
    const task = this.#spec.persistent === undefined ? 'command' : 'call'
    this.#notifyOnce(
      `a ${task} moves to this machine: ${message}, so it starts again here${advice === undefined ? '' : `; ${advice}`}`
    )
  }

  #announceShared(path: string): void {
    this.#notifyOnce(`the credential ${path} is shared, because a command names it and this machine has no worker`)
  }

  #announceWithheld(): void {
    const names = [...this.#files.withheld].map(path => relative(this.#spec.cwd, path))
    if (names.length === 0) return
    const more = names.length > MAX_NAMED_CREDENTIALS ? ` and ${names.length - MAX_NAMED_CREDENTIALS} more` : ''
    this.#hooks.notify(
      `the snapshot leaves out well-known credentials: ${names.slice(0, MAX_NAMED_CREDENTIALS).join(', ')}${more}; ` +
        '--basefile or NIGHTSHIFT_BASEFILES shares a file'
    )
  }

  #notifyOnce(notice: string): void {
    if (this.#fileNotices.has(notice) || this.#fileNotices.size === MAX_NOTICES_OF_FILES) return
    this.#fileNotices.add(notice)
    this.#hooks.notify(notice)
  }

  #useSnapshot(snapshot: readonly SnapshotEntry[] | string): void {
    this.#snapshot = snapshot
    for (const member of this.#waiting) if (!member.isClosed) this.prepare(member)
    this.#waiting.clear()
  }

  async #sendSnapshot(member: JobMember, entries: readonly SnapshotEntry[]): Promise<void> {
    const refusal = await this.#python.describe(entries)
    if (member.isClosed || member.machine.state !== 'preparing') return
    if (refusal !== undefined) return this.#hooks.refuse(member, refusal)
    this.#announceWithheld()
    member.to.send({ type: 'snapshot', entries, python: this.#python.request })
  }

  /** Lets another machine fetch the command's checkpoint, if it has one. */
  #withCheckpoint(assignment: Assignment): Assignment {
    const path = this.#spec.checkpoint && this.#directory.checkpointPath(assignment.command)
    if (path === undefined || !existsSync(path)) return assignment
    // workers cache files by key, and this file changes
    const checkpointKey = randomUUID()
    this.#files.share(checkpointKey, path)
    return { ...assignment, checkpointKey }
  }
}
