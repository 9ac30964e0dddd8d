import type { CommandFailure } from '../../../model/command.ts'
import type { CallerAccess } from '../view.ts'
import type { Obstacle } from './slot-watch.ts'

/** A file that keeps changing, such as a log, can only be read where it is. */
const MAX_STALE_RUNS = 2

const START_WORKER = 'start a worker on this machine with "nightshift up"'

export const NEEDS_COPY: CommandFailure = {
  code: 'NEEDS_CALLER',
  message: 'it renames a directory or changes files of another user or group, which an overlay cannot do',
  remedy: START_WORKER,
  advice: 'use --in-place'
}

const OWN_LOCALHOST = 'let each machine use its own with --localhost worker'
export const NEEDS_LOCALHOST: CommandFailure = {
  code: 'NEEDS_CALLER',
  message: 'it connects to localhost',
  remedy: `${OWN_LOCALHOST}, or ${START_WORKER}`,
  advice: OWN_LOCALHOST
}

const ENDED_BY_SIGILL = 132
const ILLEGAL_INSTRUCTION: CommandFailure = {
  code: 'NEEDS_CALLER',
  message: "it met an illegal instruction on another machine's CPU",
  remedy: START_WORKER,
  advice: 'build its program without -march=native'
}

/** The caller's programs may be built for its CPU. Makes a bash line end when any part of a pipeline dies of that. */
export function withIllegalInstructionTrap(argv: readonly string[]): readonly string[] {
  const [shell, option, line = '', ...rest] = argv
  // A trace would show the trap.
  if (shell !== 'bash' || option !== '-c' || !/[|;\n]/.test(line) || /\bset -\w*x|xtrace/.test(line)) return argv
  const check = `case " \${PIPESTATUS[@]-} " in *" ${ENDED_BY_SIGILL} "*) exit ${ENDED_BY_SIGILL};; esac`
  return [shell, option, `trap '${check}' DEBUG EXIT; ${line}`, ...rest]
}

interface Attempt {
  readonly obstacle: Obstacle | undefined
  readonly exitCode: number
  /** see `Assignment` */
  readonly hasCaller?: boolean | undefined
}

/** Why a run's machine or view is at fault, and what would follow: a rerun there, or one on the caller's machine. */
export interface Move {
  readonly cause: CommandFailure
  readonly next: 'rerun' | 'report'
}

/** Judges the attempts of one slot in the caller's file system. */
export class CallerVerdicts {
  readonly #caller: CallerAccess
  #staleRuns = 0

  constructor(caller: CallerAccess) {
    this.#caller = caller
  }

  /** Returns undefined if the outcome counts. */
  judge({ obstacle, exitCode, hasCaller }: Attempt): Move | undefined {
    const { root } = this.#caller
    if (root.mount.isClosed) return this.#giveUp('its FUSE mount has ended')
    if (obstacle?.kind === 'changed' && ++this.#staleRuns <= MAX_STALE_RUNS) {
      root.distrust()
      return { cause: observedFailure(obstacle), next: 'rerun' }
    }
    this.#staleRuns = 0
    if (obstacle !== undefined) return { cause: observedFailure(obstacle), next: 'report' }
    const mayMove = exitCode === ENDED_BY_SIGILL && hasCaller === true
    return mayMove ? { cause: ILLEGAL_INSTRUCTION, next: 'report' } : undefined
  }

  #giveUp(why: string): Move {
    this.#caller.giveUp(why)
    return {
      cause: { code: 'NEEDS_CALLER', message: why, remedy: START_WORKER, advice: 'use --share snapshot' },
      next: 'rerun'
    }
  }
}

export function observedFailure({ kind, path, message = '' }: Obstacle): CommandFailure {
  const problems = {
    withheld: `needs ${path}, which is not shared with other machines`,
    secret: `may use the secret $${path}, which is not sent to other machines`,
    socket: `needs ${path}, which is a socket or FIFO of this machine`,
    changed: `needs ${path}, which changed while it ran`,
    write: `writes ${path}, which is outside the project`,
    failed: `needs ${path}, which could not be fetched (${message})`
  }
  const advices: Partial<Record<Obstacle['kind'], string>> = {
    withheld:
      'share it with --basefile or NIGHTSHIFT_BASEFILES, or most files with --share all or NIGHTSHIFT_SHARE=all',
    secret: `send it with --env ${path} or NIGHTSHIFT_ENV=${path}`
  }
  const advice = advices[kind]
  const remedy = advice === undefined ? START_WORKER : `${advice}, or ${START_WORKER}`
  return { code: 'NEEDS_CALLER', message: `it ${problems[kind]}`, remedy, advice }
}
