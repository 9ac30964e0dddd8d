import { hash, randomUUID } from 'node:crypto'
import { appendFileSync, existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { syncPathsNow } from '../../fs/sync.ts'
import type { SchedulerEffect } from '../scheduler/job-state.ts'
import { contentsOf } from '../scheduler/results.ts'
import { tryStat } from '../../fs/entries.ts'
import type { CommandJobSpec, CommandResult, CommandSpec } from '../../model/command.ts'
import { errorMessage } from '../../model/errors.ts'
import { type BlobPart, checkpointName, type HeldCommand } from '../../protocol/commands.ts'
import type { EarlierProgress } from '../scheduler/scheduler.ts'
import { removeEntry } from '../shared/tree.ts'
import { tryReadJson } from '../../util/try-read.ts'
import { blobsOf } from './event-queue.ts'

const IDENTITY = 'identity.json'
const PROGRESS = 'progress.json'
const STARTS = 'starts.log'

interface Identity {
  readonly specDigest: string
  readonly key: string
}

/** `run` is empty for a start in place. */
type Start = HeldCommand & { readonly peer: string; readonly run: string }

/** It may be a few seconds old, or missing: that costs a second copy of a command, never a second result. */
type SavedProgress = Omit<EarlierProgress, 'outsideRuns'>

/** A command's files are left out, because a client that starts again may list them differently. */
export function withDigest(command: CommandSpec): CommandSpec {
  const { argv, env, stdin, request, checkpointPatterns } = command
  const content = JSON.stringify([argv, env, stdin, request?.data, request?.values, checkpointPatterns])
  return { ...command, digest: hash('sha256', content).slice(0, 32) }
}

/**
 * A job's directory on the coordinator: the blobs of its results, its checkpoints, and for a resumable job what a
 * restart needs. It never holds commands or the environment, only their hashes.
 */
export class JobScratch {
  readonly path: string
  /** only for a resumable job; the same for as long as the directory is reopened */
  readonly key: string | undefined
  readonly isReopened: boolean
  /** why a blob is incomplete */
  readonly #brokenBlobs = new Map<string, string>()
  #savedProgress = ''
  #isLogDurable = false

  static canReopen(path: string): boolean {
    return existsSync(join(path, IDENTITY))
  }

  /** Continues the directory of a resumable job with the same spec, and otherwise starts an empty one. */
  constructor(path: string, spec: CommandJobSpec, isResumable: boolean) {
    this.path = path
    const specDigest = isResumable ? digestOfSpec(spec) : undefined
    const earlier = this.read<Identity>(IDENTITY)
    this.isReopened = earlier !== undefined && earlier.specDigest === specDigest
    if (this.isReopened) {
      this.key = earlier?.key
      return
    }
    removeEntry(path)
    mkdirSync(path, { recursive: true, mode: 0o700 })
    if (!isResumable) return
    this.key = randomUUID()
    // After a power cut, only this file shows that no command has connected unless the log of starts says so.
    writeFileSync(join(path, IDENTITY), JSON.stringify({ specDigest, key: this.key }), { flush: true })
    syncPathsNow([path, dirname(path), dirname(dirname(path))])
  }

  /** The job cannot be reopened after this. */
  seal(): void {
    removeEntry(join(this.path, IDENTITY))
  }

  /** Undefined for a file that is missing or torn. */
  read<T>(name: string): T | undefined {
    return tryReadJson<T>(join(this.path, name))
  }

  /** Stores a value for a reopening; does nothing unless the job is resumable. Without it the job starts afresh. */
  write(name: string, value: unknown): void {
    if (this.key === undefined) return
    try {
      this.#replace(name, JSON.stringify(value))
    } catch {
      this.seal()
    }
  }

  saveProgress(progress: SavedProgress): void {
    const json = JSON.stringify(progress)
    if (json === this.#savedProgress) return
    try {
      this.#replace(PROGRESS, json)
      this.#savedProgress = json
    } catch {
      // the disk is full; the earlier version stays
    }
  }

  /** Durably records the runs that cannot be undone, before they are sent: all in place, and those that act outside. */
  recordStarts(effects: readonly SchedulerEffect[], isInPlace: boolean): void {
    const lines = effects.flatMap(effect => {
      if (effect.kind === 'outside-run')
        return `${effect.command.seq} ${effect.command.digest} ${effect.machine.peer} ${effect.run}\n`
      if (!isInPlace || effect.kind !== 'send' || effect.message.type !== 'run') return []
      const { seq, digest } = effect.message.assignment.command
      return `${seq} ${digest} ${effect.machine.peer}\n`
    })
    if (lines.length === 0 || this.key === undefined) return
    // The first newline ends a line that a power cut has torn.
    appendFileSync(join(this.path, STARTS), `\n${lines.join('')}`, { flush: true })
    if (!this.#isLogDurable) syncPathsNow([this.path])
    this.#isLogDurable = true
  }

  /** The saved progress, in which each machine also holds the commands of `recordStarts`. */
  loadProgress(): EarlierProgress {
    const { machines = [], lost = [] } = this.read<SavedProgress>(PROGRESS) ?? {}
    const byPeer = new Map(machines.map(machine => [machine.peer, machine]))
    const all = this.#loadStarts()
    const starts = [...new Map(all.map(start => [start.seq, start])).values()]
    for (const peer of new Set(starts.map(start => start.peer))) {
      const offer = { name: 'a machine', slots: 0, memoryMiB: 0, isSuspended: false }
      const saved = byPeer.get(peer) ?? { peer, offer, isLocal: false, slots: [], commands: [] }
      const commands = new Map<number, HeldCommand>(
        starts.flatMap(start => (start.peer === peer ? [[start.seq, start]] : []))
      )
      for (const command of saved.commands) commands.set(command.seq, { ...commands.get(command.seq), ...command })
      byPeer.set(peer, { ...saved, commands: [...commands.values()] })
    }
    return { machines: [...byPeer.values()], lost, outsideRuns: all.filter(({ run }) => run !== '') }
  }

  blobPath(name: string): string {
    return join(this.path, basename(name))
  }

  writeBlob({ name, isFirst, error }: BlobPart, payload: Uint8Array): void {
    try {
      if (isFirst === true) this.removeBlobs([name])
      if (error !== undefined) throw new Error(error)
      if (!this.#brokenBlobs.has(name)) appendFileSync(this.blobPath(name), payload)
    } catch (cause) {
      this.#brokenBlobs.set(name, error ?? `the coordinator could not store it: ${errorMessage(cause)}`)
    }
  }

  removeBlobs(names: readonly string[]): void {
    for (const name of names) {
      this.#brokenBlobs.delete(name)
      removeEntry(this.blobPath(name))
    }
  }

  /** Returns the error if one of a result's blobs did not arrive whole. */
  transferError(result: CommandResult): string | undefined {
    if (this.#brokenBlobs.size === 0) return undefined
    return blobsOf(result).flatMap(name => this.#brokenBlobs.get(name) ?? [])[0]
  }

  /** An earlier client may have moved a blob away, and died before it committed the result. */
  hasContentOf(result: CommandResult): boolean {
    return contentsOf(result).every(
      content =>
        'data' in content || (tryStat(this.blobPath(content.blob))?.size ?? -1) >= content.offset + content.size
    )
  }

  checkpointPath(command: CommandSpec): string {
    return join(this.path, checkpointName(command))
  }

  /** Makes a blob the command's checkpoint. Returns the error if it did not arrive whole. */
  storeCheckpoint(blob: string, command: CommandSpec): string | undefined {
    try {
      const error = this.#brokenBlobs.get(blob)
      if (error === undefined) renameSync(this.blobPath(blob), this.checkpointPath(command))
      return error
    } catch (cause) {
      return errorMessage(cause)
    } finally {
      this.removeBlobs([blob])
    }
  }

  #replace(name: string, text: string): void {
    const path = join(this.path, name)
    writeFileSync(`${path}.new`, text)
    renameSync(`${path}.new`, path)
  }

  #loadStarts(): Start[] {
    const path = join(this.path, STARTS)
    const text = existsSync(path) ? readFileSync(path, 'utf8') : ''
    return [...text.matchAll(/^(\d+) (\S+) (\S+)(?: (\S+))?\n/gm)].map(([, seq, digest = '', peer = '', run = '']) => {
      const progress = { attempt: 1, ranMs: 0, unsavedMs: 0, isFinished: false }
      return { seq: Number(seq), digest, peer, run, hasActedOutside: run !== '', ...progress }
    })
  }
}

/** Covers what can change a command's result. */
function digestOfSpec({ resourceLimits: _limits, ...spec }: CommandJobSpec): string {
  const { name: _name, priority: _priority, liveOutput: _live, env, ...rest } = spec
  const sorted = (object: object): unknown[] => Object.entries(object).sort(([a], [b]) => (a < b ? -1 : 1))
  return hash('sha256', JSON.stringify([sorted(env), sorted(rest)]))
}
