import { setTimeout as delay } from 'node:timers/promises'
import type { Nightshift } from '../../sdk/client/nightshift.ts'
import type { AttemptView } from '../../coordinator/access/chunks.ts'
import type { MachineView, WorkerAccount } from '../../coordinator/reports/views.ts'
import { balance } from '../../ledger/accounts.ts'
import { checkJournal } from '../../ledger/check-journal.ts'
import { formatByc } from '../../model/bytechip.ts'
import { errorMessage } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { readWallet } from '../../node/wallet-file.ts'
import { verifySignature } from '../../protocol/signing.ts'
import { deadline } from '../../util/deadline.ts'
import type { BehaviourName } from '../cluster.ts'
import type { ChaosCluster } from './chaos-cluster.ts'
import type { InjectedFault } from './fault-injector.ts'
import type { OutputComparison } from './compare-results.ts'

export interface ChaosReport {
  readonly seed: number
  readonly job: JobView | undefined
  readonly workers: readonly WorkerRow[]
  /** `run`: chunks it ran itself, to check results */
  readonly coordinator: { readonly run: number; readonly kills: number; readonly deaths: number }
  /** from submission to end of the job */
  readonly time: { readonly ms: number }
  readonly comparison: OutputComparison | undefined
  readonly ledger: LedgerCheck
  readonly faults: readonly InjectedFault[]
}

/** `right`: the output is right and the ledger balances. `wrong`: a wrong result was accepted. */
export interface ChaosVerdict {
  readonly end: 'right' | 'wrong' | 'job-failed' | 'error'
  /** most severe first */
  readonly reasons: readonly string[]
}

export function verdictOf(report: ChaosReport): ChaosVerdict {
  const { job, comparison, ledger, workers, coordinator } = report
  const wrong = wrongResults(comparison)
  const failed = jobFailure(job, comparison)
  const errors = [
    ...comparisonErrors(job, comparison),
    ...ledger.problems,
    ...[...workers.map(({ name, behaviour, suffered }) => ({ name, behaviour, deaths: suffered.deaths }))]
      .concat({ name: 'the coordinator', behaviour: 'honest', deaths: coordinator.deaths })
      .filter(({ behaviour, deaths }) => deaths > 0 && behaviour !== 'flaky')
      .map(({ name, deaths }) => `${name} died ${deaths} times without being killed`)
  ]
  const end = wrong.length > 0 ? 'wrong' : failed.length > 0 ? 'job-failed' : errors.length > 0 ? 'error' : 'right'
  return { end, reasons: [...wrong, ...failed, ...errors] }
}

function wrongResults(comparison: OutputComparison | undefined): readonly string[] {
  if (comparison === undefined) return []
  const { wrong, erratic, sameOutput } = comparison
  if (wrong.length > 0) return [`${wrong.length} wrong results were accepted: of chunks ${someOf(wrong)}`]
  return sameOutput === false && erratic.length === 0 ? ['the assembled output is not that of the reference run'] : []
}

function jobFailure(job: JobView | undefined, comparison: OutputComparison | undefined): readonly string[] {
  if (job === undefined) return ['the coordinator does not know the job']
  if (job.state !== 'FAILED') return []
  const reference = comparison?.referenceError
  return [
    `the job failed: ${job.error?.code ?? ''}: ${job.error?.message ?? 'no reason is known'}` +
      (reference === undefined ? '' : `; the reference run failed too: ${reference}`)
  ]
}

function comparisonErrors(job: JobView | undefined, comparison: OutputComparison | undefined): readonly string[] {
  const errors: string[] = []
  if (job !== undefined && job.state !== 'COMPLETED' && job.state !== 'FAILED')
    errors.push(
      `the job did not end: ${job.state.toLowerCase()}, ${job.chunks.done} of ${job.chunks.total} chunks; ` +
        (job.reason?.text ?? 'no reason is known')
    )
  if (comparison === undefined) return errors
  const { erratic, referenceError, compared } = comparison
  if (erratic.length > 0)
    errors.push(`the app gives other results each time (chunks ${someOf(erratic)}), so they cannot be checked`)
  if (referenceError !== undefined && job?.state !== 'FAILED')
    errors.push(`there is nothing to compare with, because the reference run failed: ${referenceError}`)
  if (referenceError === undefined && job?.state === 'COMPLETED' && compared === 0)
    errors.push('no result could be compared in time')
  return errors
}

function someOf(chunks: readonly number[]): string {
  return chunks.length <= 10 ? chunks.join(', ') : `${chunks.slice(0, 10).join(', ')} …`
}

/** What one worker did, what it was paid, and which faults it suffered. */
export interface WorkerRow {
  readonly name: string
  readonly peer: string
  readonly behaviour: BehaviourName
  /** accepted attempts */
  readonly run: number
  readonly verified: number
  readonly rejected: number
  /** failed, expired, recalled or revoked */
  readonly lost: number
  readonly strikes: number
  readonly banned: boolean
  /** ByteChips */
  readonly paid: string
  readonly suffered: Readonly<Record<'kills' | 'freezes' | 'partitions' | 'resets' | 'deaths', number>>
}

const VERIFIED = ['VERIFIED', 'SETTLED']
const LOST = ['FAILED', 'EXPIRED', 'RECALLED', 'REVOKED']

export async function workerRows(
  api: Nightshift,
  cluster: ChaosCluster,
  tasks: readonly AttemptView[]
): Promise<readonly WorkerRow[]> {
  const { machines } = await api.get<{ machines: readonly MachineView[] }>('/v1/computing/machines')
  return cluster.workers.map(({ node, behaviour, link, partitions }) => {
    const own = tasks.filter(task => task.worker === node.peerId && task.state !== 'DECLINED')
    const inState = (...states: readonly string[]): number => own.filter(task => states.includes(task.state)).length
    const view = machines.find(({ peer }) => peer === node.peerId)
    const { kills, freezes, deaths } = node
    return {
      name: node.name,
      peer: node.peerId,
      behaviour,
      run: own.length,
      verified: inState(...VERIFIED),
      rejected: inState('REJECTED'),
      lost: inState(...LOST),
      strikes: view?.strikes ?? 0,
      banned: view?.banned ?? false,
      paid: view?.earned ?? '0',
      suffered: { kills, freezes, partitions, resets: link.stats.resets, deaths }
    }
  })
}

interface LedgerCheck {
  readonly entries: number
  readonly issued: string
  /** human-readable inconsistencies */
  readonly problems: readonly string[]
}

/** Time allowed for the last receipts to be countersigned. */
const SETTLE_TIMEOUT_MS = 45_000
const POLL_MS = 250

/** Checks the coordinator's whole journal, and compares its accounts with the wallets of all workers. */
export async function checkLedger(cluster: ChaosCluster, signal: AbortSignal): Promise<LedgerCheck> {
  const api = await cluster.api()
  const timeout = deadline(SETTLE_TIMEOUT_MS, signal)
  let disagreements = await disagreementsOf(api, cluster)
  while (disagreements.length > 0 && !timeout.aborted) {
    await delay(POLL_MS, undefined, { signal: timeout }).catch(() => undefined)
    disagreements = await disagreementsOf(api, cluster)
  }
  try {
    const journal = await checkJournal(api.textLines('/v1/wallet/journal'), { verify: verifySignature })
    const accounts = [...journal.accounts.values()]
    const sum = accounts.reduce((total, account) => total + balance(account), 0n)
    const problems = [
      ...(sum === 0n ? [] : [`the sum of all accounts is ${formatByc(sum)} BYC instead of 0`]),
      ...[...journal.holds.values()].map(
        hold => `the hold ${hold.id} of ${formatByc(hold.amount)} BYC was neither posted nor voided`
      ),
      ...accounts
        .filter(account => account.id.startsWith('escrow:') && balance(account) !== 0n)
        .map(account => `${formatByc(balance(account))} BYC are left in ${account.id}`),
      ...disagreements
    ]
    return { entries: journal.entries, issued: formatByc(journal.totals.issued), problems }
  } catch (error) {
    return { entries: 0, issued: '0', problems: [errorMessage(error), ...disagreements] }
  }
}

/** Workers whose own receipts differ from the coordinator's ledger. */
async function disagreementsOf(api: Nightshift, cluster: ChaosCluster): Promise<readonly string[]> {
  const { workers } = await api.get<{ workers: readonly WorkerAccount[] }>('/v1/wallet/workers')
  const { peerId } = cluster.coordinator
  const found = await Promise.all(
    cluster.workers.map(async ({ node }) => {
      const account = workers.find(({ worker }) => worker === node.peerId)
      const { paid, receipted, acknowledged } = account ?? { paid: '0', receipted: '0', acknowledged: '0' }
      const wallet = await readWallet(node.dataDir)
      const own = wallet?.coordinators.find(({ coordinator }) => coordinator === peerId)?.receipted ?? '0'
      if ([receipted, acknowledged, own].every(amount => amount === paid)) return []
      return [
        `${node.name} was paid ${paid} BYC, has receipts for ${receipted}, ` +
          `has countersigned ${acknowledged}, and its own wallet says ${own}`
      ]
    })
  )
  return found.flat()
}
