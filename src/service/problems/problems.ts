import { join } from 'node:path'
import type { CoordinatorAccess } from '../../coordinator/access/coordinator-access.ts'
import type { Finding } from '../../model/findings.ts'
import { calendarOf, type Clock } from '../../model/services.ts'
import { HOUR_MS } from '../../model/units.ts'
import type { Logger } from '../../util/logger.ts'
import { tryReadText } from '../../util/try-read.ts'
import type { JobList } from '../job-list.ts'
import {
  checkClock,
  checkCoordinator,
  checkOpenFiles,
  checkReachability,
  checkSpace,
  checkUnreached
} from './checks.ts'
import * as lab from './lab-checks.ts'

/** In the data directory: when the last backup was taken, in milliseconds since the epoch. */
export const LAST_BACKUP_FILE = 'last-backup'
export const PROBLEM_CHECK_MS = 15_000
/** A restart or a reboot takes machines away for a while. */
const MIN_ABSENCE_MS = 600_000
/** Waits that the job's owner has asked for. */
const INTENDED_WAITS: readonly string[] = ['JOB_PAUSED', 'PREDECESSOR_PENDING']

interface ProblemsContext {
  readonly dataDir: string
  /** steady, with a calendar */
  readonly clock: Clock
  readonly coordinator: CoordinatorAccess
  readonly jobList: JobList
  readonly checkCertificate?: (() => readonly Finding[]) | undefined
  readonly onChecked: (problems: readonly Finding[]) => void
  readonly log: Logger
}

/** What needs the operator's attention: the source for `status`, `doctor`, the dashboard, metrics and webhooks. */
export class ProblemList {
  readonly #context: ProblemsContext
  #current: readonly Finding[] = []
  #waitingSince = new Map<string, number>()
  #volunteersBusyAt: number
  /** see `checkFewerVolunteers` */
  readonly #peaks = [0]
  #hourBeganAt: number

  constructor(context: ProblemsContext) {
    this.#context = context
    this.#volunteersBusyAt = this.#hourBeganAt = context.clock.now()
  }

  get current(): readonly Finding[] {
    return this.#current
  }

  /** Call it every `PROBLEM_CHECK_MS`. Never rejects. */
  async check(): Promise<void> {
    const { log, onChecked } = this.#context
    try {
      const findings = [...this.#ofJobs(), ...this.#ofVolunteers(), ...(await this.#ofNode())]
      const problems = findings.filter(({ severity }) => severity === 'warning' || severity === 'broken')
      for (const { code, text } of problems) if (!this.#current.some(it => it.code === code)) log.warn({ code }, text)
      this.#current = problems
      onChecked(problems)
    } catch (err) {
      log.warn({ err }, 'the checks for problems have failed')
    }
  }

  async #ofNode(): Promise<readonly Finding[]> {
    const { coordinator, dataDir, clock, checkCertificate } = this.#context
    const [status, calendar] = [coordinator.status(), calendarOf(clock)]
    const hasLasted = ({ since }: { readonly since: number }): boolean => clock.now() - since >= MIN_ABSENCE_MS
    const backedUpAt = Number(tryReadText(join(dataDir, LAST_BACKUP_FILE))) || 0
    const needsBackups = backedUpAt > 0 || coordinator.donations().length > 0
    return [
      ...checkCoordinator({ ...status, away: status.away.filter(hasLasted) }),
      ...checkUnreached(status.unreached.filter(hasLasted), clock.now()),
      checkReachability(coordinator.reachability(), 'coordinator'),
      checkClock(coordinator.introductions()),
      ...(checkCertificate?.() ?? []),
      ...(needsBackups ? lab.checkBackup(calendar.ageOf(backedUpAt)) : []),
      await checkSpace(dataDir),
      ...(await checkOpenFiles(process.pid))
    ]
  }

  #ofJobs(): readonly Finding[] {
    const { jobList, clock } = this.#context
    const now = clock.now()
    const waiting = jobList.startedIds().flatMap(id => {
      const { reason, endedAt } = jobList.sourceOf(id).summary(id) ?? {}
      if (reason === undefined || endedAt !== undefined || INTENDED_WAITS.includes(reason.code)) return []
      return { id, reason, waitedMs: now - (this.#waitingSince.get(id) ?? now) }
    })
    this.#waitingSince = new Map(waiting.map(({ id, waitedMs }) => [id, now - waitedMs]))
    return lab.checkWaitingJobs(waiting)
  }

  #ofVolunteers(): readonly Finding[] {
    const now = this.#context.clock.now()
    const { connected, lastBusyAt, newlyBanned } = this.#context.coordinator.volunteers()
    this.#volunteersBusyAt = connected === 0 ? now : Math.max(this.#volunteersBusyAt, lastBusyAt)
    for (; now - this.#hourBeganAt >= HOUR_MS; this.#hourBeganAt += HOUR_MS) this.#peaks.unshift(connected)
    this.#peaks.splice(lab.HOURS_OF_HISTORY)
    this.#peaks[0] = Math.max(this.#peaks[0] ?? 0, connected)
    return [
      ...lab.checkIdleVolunteers(connected, now - this.#volunteersBusyAt),
      ...lab.checkFewerVolunteers(this.#peaks),
      ...lab.checkNewBans(newlyBanned)
    ]
  }
}
