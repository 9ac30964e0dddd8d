import { coordinatorLabel } from '../model/invitation.ts'
import { counted } from '../model/labels.ts'
import type { UnreachedPeer } from '../protocol/transport.ts'
import type { WorkerStatus } from '../worker/reports.ts'
import { formatDuration, roundedAmount } from '../util/format.ts'

/** The state that terminal notices are derived from. */
export interface WorkerNoticeInput {
  readonly status: Pick<WorkerStatus, 'state' | 'reason' | 'coordinators' | 'coordinatorNames' | 'today'>
  readonly unreached: readonly UnreachedPeer[]
  /** whether local network discovery is enabled */
  readonly searches: boolean
}

/** Minimum interval between earnings notices. */
const EARNINGS_MS = 600_000

/** Produces a worker's terminal notices: status changes and periodic earnings. */
export class WorkerNotices {
  #situation = ''
  #earnings: { readonly at: number; readonly accepted: number; readonly earned: number } | undefined

  /** Lines to print now; usually none. */
  next(seen: WorkerNoticeInput, now: number): readonly string[] {
    const lines: string[] = []
    const situation = statusLine(seen)
    if (situation !== this.#situation) lines.push(situation)
    this.#situation = situation
    const earned = this.#earned(seen.status.today, now)
    return earned === undefined ? lines : [...lines, earned]
  }

  #earned(today: WorkerStatus['today'], now: number): string | undefined {
    const last = this.#earnings
    const seen = { at: now, accepted: today.accepted, earned: Number(today.earned) }
    // first call, or a new day
    if (last === undefined || today.accepted < last.accepted) {
      this.#earnings = { ...seen, at: last?.at ?? -Infinity }
      return undefined
    }
    if (today.accepted === last.accepted || now - last.at < EARNINGS_MS) return undefined
    this.#earnings = seen
    const since = Number.isFinite(last.at) ? ` in the last ${formatDuration(now - last.at)}` : ''
    const more = roundedAmount(String(seen.earned - last.earned))
    return (
      `earned ${more} BYC for ${counted(today.accepted - last.accepted, 'result')}${since}; ` +
      `today ${roundedAmount(today.earned)} BYC`
    )
  }
}

/** For the banner and `status`: what limits other people's use of containers and GPUs here. Empty if nothing does. */
export function containerNotice(status: WorkerStatus): readonly string[] {
  const { containersRefused, containersUnenforced, gpusRefused } = status
  const lines: string[] = []
  if (containersRefused !== undefined) {
    lines.push(`  runs no containers of other people: ${containersRefused.text}`)
    lines.push(`    to allow them, ${containersRefused.remedy}`)
  }
  if (containersUnenforced !== undefined) lines.push(`  containers: ${containersUnenforced}`)
  if (gpusRefused !== undefined) {
    lines.push(`  lends no GPU to other people: ${gpusRefused.text}`)
    if (gpusRefused.remedy !== containersRefused?.remedy) lines.push(`    to lend it, ${gpusRefused.remedy}`)
  }
  return lines
}

/** What the worker waits for, or why it does not work. */
function statusLine({ status, unreached, searches }: WorkerNoticeInput): string {
  const { state, reason, coordinators } = status
  if (reason !== undefined && (state === 'suspended' || state === 'finishing' || state === 'draining'))
    return `takes no work: ${withoutVolatileValues(reason.text)}`
  const admitted = coordinators
    .filter(coordinator => coordinator.admitted)
    .map(({ peer }) => coordinatorLabel(peer, status.coordinatorNames?.[peer]))
  if (admitted.length > 0) return `connected to ${admitted.join(', ')}, and takes work from there`
  const rejection = coordinators.find(coordinator => coordinator.rejection !== undefined)?.rejection
  if (rejection !== undefined) return `takes no work from its coordinator: ${rejection.text}`
  const [missing] = unreached
  if (missing !== undefined) return `reaches no coordinator: ${missing.addresses.join(' or ')}: ${missing.why}`
  return searches
    ? 'looks for a coordinator on this network; name one with --peer'
    : 'knows no coordinator: give it one with --peer'
}

/** Strips load and time values, which change constantly and would repeat the notice. */
function withoutVolatileValues(text: string): string {
  return text
    .replace(/ \(.*\)$/, '')
    .replace(/^other programs take \d+ % of the CPU, above/, 'other programs take much of the CPU: above')
}
