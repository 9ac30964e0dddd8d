import { resolve } from 'node:path'
import { describeFailure, isSuspectReply, needsCallerFailure } from '../../scheduler/results.ts'
import type { CommandJobSpec, CommandResult, CommandSpec } from '../../../model/command.ts'
import { errorMessage, NightshiftError } from '../../../model/errors.ts'
import { LIMITS } from '../../../model/limits.ts'
import type { Assignment, SchedulingMessage, SnapshotEntry } from '../../../protocol/commands.ts'
import { blobsOf } from '../event-queue.ts'
import type { JobScratch } from '../job-directory.ts'
import type { ProjectFiles } from '../project-files.ts'
import type { SharedView } from '../sharing/shared-view.ts'
import { type Listing, LiveSnapshot } from './live-snapshot.ts'
import { createNewFiles } from './new-files.ts'
import { SharedValues } from './shared-values.ts'

const COMMAND_ONLY_FIELDS = ['inPlace', 'lockstep', 'tries', 'timeoutMs', 'slotToken'] as const
/** Workers keep their snapshot and their processes through a reopening, so the job has to remember both. */
const SAVED_LISTING = 'snapshot.json'
const SAVED_TAINTS = 'tainted.json'

interface Taint {
  readonly processId: string
  readonly why: string
}

/** @throws NS_E_USAGE */
export function checkPersistentSpec(spec: CommandJobSpec): void {
  const field = spec.persistent && COMMAND_ONLY_FIELDS.find(name => spec[name] !== undefined)
  if (field !== undefined)
    throw new NightshiftError('NS_E_USAGE', `a persistent job cannot have "${field}"`, { remedy: 'leave it out' })
}

/** The files of a persistent job: what other machines get, and whether their results hold for the caller's. */
export class PersistentJob {
  readonly values: SharedValues
  readonly #cwd: string
  readonly #directory: JobScratch
  readonly #files: ProjectFiles
  readonly #snapshot: LiveSnapshot
  /** by slot: its latest process that saw other files than the caller has, and may have cached them */
  readonly #tainted = new Map<number, Taint>()
  #listing: Promise<readonly SnapshotEntry[] | string> | undefined

  constructor(
    { cwd, writable = [] }: CommandJobSpec,
    directory: JobScratch,
    hidden: readonly string[],
    files: ProjectFiles
  ) {
    this.values = new SharedValues(directory.path, files)
    this.#cwd = cwd
    this.#directory = directory
    this.#files = files
    this.#snapshot = new LiveSnapshot([cwd, ...writable], hidden, path => files.withholds(path))
    for (const [slot, taint] of directory.read<[number, Taint][]>(SAVED_TAINTS) ?? []) this.#tainted.set(slot, taint)
    const listing = directory.read<Listing>(SAVED_LISTING)
    if (listing === undefined) return
    this.#snapshot.restore(listing)
    this.#listing = Promise.resolve(this.#share(listing))
  }

  /** @throws NS_E_USAGE, NS_E_BLOB_MISSING */
  admit(commands: readonly CommandSpec[]): void {
    for (const { seq, request } of commands) {
      if (request === undefined)
        throw new NightshiftError('NS_E_USAGE', 'a persistent job takes requests, not commands', {
          remedy: 'post them to /commands/ID/requests'
        })
      const missing = request.values?.find(hash => !this.values.has(hash))
      if (missing !== undefined)
        throw new NightshiftError('NS_E_BLOB_MISSING', `request ${seq} names the unknown value ${missing}`, {
          remedy: 'upload it to /commands/ID/values/HASH first'
        })
      this.#snapshot.invalidate()
    }
  }

  /** Resolves with the reason if there can be none. */
  async listSnapshot(): Promise<readonly SnapshotEntry[] | string> {
    this.#listing ??= this.#snapshot.list().then(listing => {
      this.#directory.write(SAVED_LISTING, listing)
      return this.#share(listing)
    }, errorMessage)
    return await this.#listing
  }

  async forRemote(message: SchedulingMessage): Promise<SchedulingMessage> {
    if (message.type !== 'run') return message
    const assignment = this.describe(message.assignment)
    return { type: 'run', assignment: { ...assignment, entries: await this.#snapshot.withdrawn() } }
  }

  /** Adds what every other machine needs. */
  describe(assignment: Assignment): Assignment {
    const retired = [...this.#tainted.values()].map(({ processId }) => processId)
    const valueSizes = assignment.command.request?.values?.map(hash => this.values.sizeOf(hash))
    return { ...assignment, retired, valueSizes }
  }

  /**
   * Brings back the new files of another machine's result, or replaces its replies by a failure.
   * @param view undefined if the machine has a snapshot
   */
  settle(sent: CommandResult, isWanted: boolean, view?: SharedView): CommandResult {
    const isUnchanged = (path: string): boolean => {
      const stamp = sent.unreadVersions?.[path]
      return stamp !== undefined && view?.isCurrent(resolve(this.#cwd, path), stamp) === true
    }
    const place = {
      cwd: this.#cwd,
      blobDir: this.#directory.path,
      mayReplace: isUnchanged,
      hasView: view !== undefined
    }
    const why = this.#whyInvalid(sent, view !== undefined) ?? createNewFiles(isWanted ? sent.changes : [], place)
    if (why !== undefined && sent.processId !== undefined) {
      this.#tainted.set(sent.slot, { processId: sent.processId, why })
      this.#directory.write(SAVED_TAINTS, [...this.#tainted])
    }
    const failed = why === undefined ? {} : { exitCode: 1, failure: needsCallerFailure(why), replies: undefined }
    const result = { ...sent, ...failed, changes: [], accesses: undefined, unreadVersions: undefined }
    const kept = blobsOf(result)
    this.#directory.removeBlobs(blobsOf(sent).filter(blob => !kept.includes(blob)))
    return result
  }

  #share({ entries }: Listing): readonly SnapshotEntry[] {
    for (const entry of entries) if (entry.kind === 'file') this.#files.share(entry.key, entry.path)
    return entries
  }

  #whyInvalid(result: CommandResult, hasView: boolean): string | undefined {
    const { machine, failure, replies, changes, accesses = [], discarded = [] } = result
    const tainted = this.#tainted.get(result.slot)
    if (tainted !== undefined && tainted.processId === result.processId) return tainted.why
    if (!hasView && this.#snapshot.isOutdated)
      return `ran on ${machine} after ${LIMITS.withdrawnFiles} project files had changed`
    if (discarded[0] !== undefined) return `left ${discarded[0]} on ${machine}`
    const path = this.#snapshot.findDifference(accesses, new Set(changes.map(({ path }) => resolve(this.#cwd, path))))
    if (path !== undefined) return `used ${path}, which differs on ${machine} (ignored, changed or outside the project)`
    // a process that died has not reported the files of its earlier calls
    const hasUnsettledFiles = failure === undefined ? changes.length > 0 : (replies?.size ?? 0) > 0
    return hasUnsettledFiles && isSuspectReply(result) ? `failed on ${machine}: ${describeFailure(result)}` : undefined
  }
}
