import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import { resultOfFailure, transferFailure, withRemoteHint } from '../../../coordinator/commands/results.ts'
import type { JobMachine } from '../../../coordinator/commands/task.ts'
import type { CommandJobSpec, CommandResult } from '../../../model/command.ts'
import { errorMessage } from '../../../model/errors.ts'
import type { Assignment, SchedulingMessage, SnapshotEntry, WorkerJobMessage } from '../../../protocol/commands.ts'
import type { JobScratch } from './job-directory.ts'
import type { JobMember } from './job-member.ts'
import type { JobPython } from './job-python.ts'
import type { PersistentJob } from './persistent/persistent-job.ts'
import type { ProjectFiles } from './project-files.ts'

/** How long an in-place job waits for other machines to look for their nonce files. */
const MAX_PROBE_MS = 1000

interface Parts {
  readonly directory: JobScratch
  readonly files: ProjectFiles
  readonly python: JobPython
  readonly persistent: PersistentJob | undefined
}

interface Hooks {
  readonly askForSnapshot: () => void
  readonly refuse: (member: JobMember, reason: string | undefined) => void
}

/** What a job exchanges with machines that do not see the caller's directory: the snapshot, inputs and checkpoints. */
export class RemoteFiles {
  readonly #spec: CommandJobSpec
  readonly #parts: Parts
  readonly #hooks: Hooks
  readonly #waiting = new Set<JobMember>()
  /** in place: those that have just joined */
  #newcomers: readonly JobMember[] = []
  /** the reason, if there can be none */
  #snapshot: readonly SnapshotEntry[] | string | undefined

  constructor(spec: CommandJobSpec, parts: Parts, hooks: Hooks) {
    this.#spec = spec
    this.#parts = parts
    this.#hooks = hooks
  }

  setSnapshot({ paths = [], refused }: { readonly paths?: readonly string[]; readonly refused?: string }): void {
    const { files, persistent } = this.#parts
    if (this.#snapshot === undefined && persistent === undefined)
      this.#useSnapshot(refused ?? files.offer([...paths, ...(this.#spec.writable ?? [])], false))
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

  prepare(member: JobMember): void {
    const { placement, inPlace, cwd } = this.#spec
    const { refuse, askForSnapshot } = this.#hooks
    const { persistent } = this.#parts
    if (placement === 'local') refuse(member, undefined)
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
      if (persistent === undefined) askForSnapshot()
      else void persistent.listSnapshot().then(snapshot => this.#useSnapshot(snapshot))
    }
  }

  /** Returns the reason if a worker's release has ignored part of the job. */
  whyTooOld({ isLocal, gpus, hasPython }: Extract<WorkerJobMessage, { type: 'ready' }>): string | undefined {
    if ((this.#spec.gpus ?? 0) > 0 && gpus === undefined)
      return 'its release cannot assign GPUs; upgrade Nightshift there'
    if (isLocal || this.#parts.python.request === undefined || hasPython === true) return undefined
    return 'its release cannot match your Python environment; upgrade Nightshift there'
  }

  /** Sends an assignment with its files. Returns a failed result if they cannot be listed. */
  send(member: JobMember, message: SchedulingMessage): CommandResult | undefined {
    const { files, persistent } = this.#parts
    const { to, machine } = member
    if (persistent !== undefined) {
      const prepared = persistent.forRemote(
        message.type === 'run' ? { type: 'run', assignment: this.#withCheckpoint(message.assignment) } : message
      )
      member.outbox = Promise.all([prepared, member.outbox]).then(([next]) => to.send(next))
    } else if (message.type !== 'run') to.send(message)
    else {
      try {
        const assignment = files.attach(message.assignment, this.#spec.inPlace !== true)
        to.send({ type: 'run', assignment: this.#withCheckpoint(assignment) })
      } catch (error) {
        const { seq } = message.assignment.command
        return resultOfFailure(seq, machine.offer.name, transferFailure(errorMessage(error)), Date.now())
      }
    }
    return undefined
  }

  /** Checks a result against the caller's files, or explains what the machine has missed. */
  settle(machine: JobMachine, result: CommandResult): CommandResult {
    if (this.#spec.inPlace === true) return result
    const isWanted = (machine.assigned.get(result.seq)?.state ?? 'done') !== 'done'
    return { ...(this.#parts.persistent?.settle(result, isWanted) ?? withRemoteHint(result)), usedSnapshot: true }
  }

  /** Returns a notice if the checkpoint could not be stored. */
  takeCheckpoint({ machine, to }: JobMember, { seq, blob }: { seq: number; blob: string }): string | undefined {
    const { directory } = this.#parts
    const task = machine.assigned.get(seq)
    to.send({ type: 'checkpoint-received', blob })
    if (task === undefined || task.state === 'done') {
      directory.removeBlobs([blob])
      return undefined
    }
    const error = directory.storeCheckpoint(blob, task.command)
    return error && `a checkpoint did not reach the coordinator: ${error}`
  }

  #useSnapshot(snapshot: readonly SnapshotEntry[] | string): void {
    this.#snapshot = snapshot
    for (const member of this.#waiting) if (!member.isClosed) this.prepare(member)
    this.#waiting.clear()
  }

  async #sendSnapshot(member: JobMember, entries: readonly SnapshotEntry[]): Promise<void> {
    const { python } = this.#parts
    const refusal = await python.describe(entries)
    if (member.isClosed || member.machine.state !== 'preparing') return
    if (refusal === undefined) member.to.send({ type: 'snapshot', entries, python: python.request })
    else this.#hooks.refuse(member, refusal)
  }

  /** Lets another machine fetch the command's checkpoint, if it has one. */
  #withCheckpoint(assignment: Assignment): Assignment {
    const path = this.#spec.checkpoint && this.#parts.directory.checkpointPath(assignment.command)
    if (path === undefined || !existsSync(path)) return assignment
    // workers cache files by key, and this file changes
    const checkpointKey = randomUUID()
    this.#parts.files.share(checkpointKey, path)
    return { ...assignment, checkpointKey }
  }
}
