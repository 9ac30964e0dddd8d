import { announcedGpus, gpuCountOf } from '../../model/gpu.ts'
import type { OfferView } from '../../model/machine.ts'
import { OWNER_CODES, type Reason, type ReasonCode } from '../../model/reasons.ts'
import { counted } from '../../model/labels.ts'
import type { Job } from '../job-state.ts'
import { countsOf } from '../../util/counts.ts'

/** Why a job cannot be placed, with a remedy. */
export interface PlacementFailure {
  readonly reason: Reason
  /** each unmet requirement, with the number of workers affected */
  readonly lacks: readonly { readonly code: ReasonCode; readonly workers: number; readonly text: string }[]
  readonly remedy: string
}

interface EvaluatedWorker {
  readonly worker: { readonly offer?: OfferView }
  readonly why: readonly Reason[]
}

/** Groups all connected workers by obstacle, most frequent first. */
export function explainPlacementFailure(
  job: Job,
  reason: Reason,
  evaluated: readonly EvaluatedWorker[]
): PlacementFailure {
  const reasons = evaluated.flatMap(({ why }) => why)
  const byCode = countsOf(evaluated.flatMap(({ why }) => [...new Set(why.map(({ code }) => code))]))
  const offers = evaluated.flatMap(({ worker }) => worker.offer ?? [])
  const lacks = [...byCode]
    .sort(([, a], [, b]) => b - a)
    .map(([code, count]) => ({
      code,
      workers: count,
      text: describeObstacle(job, code, count, reasons.find(it => it.code === code) as Reason, offers)
    }))
  return {
    reason,
    lacks,
    remedy:
      REMEDIES[lacks[0]?.code ?? reason.code] ??
      REMEDIES[reason.code] ??
      'connect other workers: "nightshift invite" prints an invitation for them'
  }
}

const MAX_GPU_CAUSES = 5

/** Why workers that have a GPU cannot run a job that needs one, the most frequent causes first. */
export function unusedGpus({ needs }: Job, evaluated: readonly EvaluatedWorker[]): readonly string[] | undefined {
  if (gpuCountOf(announcedGpus(needs)) === 0) return undefined
  const causes = evaluated.flatMap(({ worker: { offer }, why }) => {
    const hasGpu = offer !== undefined && (offer.gpus.length > 0 || offer.whyNoGpus !== undefined)
    const cause = why.find(({ code }) => code === 'GPU_MISSING') ?? why[0]
    return hasGpu && cause !== undefined ? cause.text : []
  })
  return [...countsOf(causes)]
    .sort(([, a], [, b]) => b - a)
    .slice(0, MAX_GPU_CAUSES)
    .map(([text, count]) => `${counted(count, 'worker')}: ${text}`)
}

function describeObstacle(
  { needs }: Job,
  code: ReasonCode,
  count: number,
  first: Reason,
  offers: readonly OfferView[]
): string {
  const best = (of: (offer: OfferView) => number): number => Math.max(0, ...offers.map(of))
  const who = counted(count, 'worker')
  const lack = (what: string, needed: string | number, offered: string | number): string =>
    `${who} ${count === 1 ? 'has' : 'have'} ${what} (need ${needed}, best offers ${offered})`
  switch (code) {
    case 'MEMORY_TOO_SMALL':
      return lack('too little memory', gib(needs.minMemoryMiB), gib(best(offer => offer.memoryMiB)))
    case 'CORES_TOO_FEW':
      return lack(
        'too few cores',
        needs.minCores,
        best(offer => offer.cores)
      )
    case 'DISK_TOO_SMALL':
      return lack('too little disk', gib(needs.minDiskMiB), gib(best(offer => offer.diskMiB)))
    default:
      return `${who}: ${first.text}`
  }
}

function gib(mib: number): string {
  return `${Math.round(mib / 102.4) / 10} GiB`
}

const SMALLER = 'lower what the app asks for in its manifest (device_requirements), or start a worker with more'
const CHEAPER = 'raise --max-price or the budget, or wait for cheaper workers'
const LATER = 'wait: it is retried automatically'
const REMEDIES: Partial<Record<ReasonCode, string>> = {
  ...Object.fromEntries(
    OWNER_CODES.map(code => [code, 'wait until their owners let them work, or connect other workers'])
  ),
  NO_WORKERS: 'invite workers with "nightshift invite", or put this machine to work with "nightshift up"',
  MEMORY_TOO_SMALL: SMALLER,
  CORES_TOO_FEW: SMALLER,
  DISK_TOO_SMALL: SMALLER,
  GPU_MISSING: `${SMALLER}; "nightshift status" on a worker says why it lends no GPU`,
  PLATFORM_MISSING:
    'start a worker that offers the platform; "nightshift status" on a worker says why it runs no containers. ' +
    'An app on a stock python image also runs with --allow-wasm',
  ARCH_MISMATCH: "start a worker of the image's architecture, or build the image for that of the workers",
  PROGRAM_MISSING: 'install it there as described; the worker notices within seconds',
  NOT_OWN_MACHINE:
    'put machines of yours to work with "nightshift up" and "nightshift join CODE", ' +
    'or use a container image, which workers with --containers-of-others take',
  RUNTIME_MISSING: "start a worker whose engine has the runtime, or take it out of the app's manifest",
  BROWSER_LIMIT: 'connect a native worker: the app needs more stack, memory or instructions than these browsers have',
  IMAGE_REFUSED: "use an image that the workers' owners allow, or change the setting images.allow of a worker of yours",
  NUMERIC_CLASS_DIFFERS:
    'start more workers of the machine type that began the job, ' +
    'or let the app\'s results be compared with "fuzzy" instead of "class"',
  PRICE_TOO_HIGH: CHEAPER,
  PRICE_REFUSED: CHEAPER,
  PRICE_SCRIPT_FAILED:
    'connect other workers; "nightshift status" on such a worker shows the error of its price script',
  BUDGET_EXHAUSTED: 'raise --budget, or wait: unused holds are returned to the budget',
  PURSE_EMPTY: 'add funds with "nightshift wallet topup AMOUNT"',
  MONTHLY_LIMIT: 'wait for the next month, or have an administrator raise the limit with "nightshift user change"',
  FREE_TIME_TOO_SHORT: 'cut the input into smaller chunks, or wait until the machines are free for longer',
  OFFER_EXPIRED: LATER,
  NO_ANSWER: LATER,
  BUSY: 'wait for their tasks to finish, or start another worker',
  DRAINING: 'connect other workers: these are about to stop',
  TOO_FEW_WORKERS: 'start more workers, allow one with "coordinator --trust <peer>", or ask for less with --replicas',
  NOT_TRUSTED: 'allowlist workers with "coordinator --trust <peer>", or submit with --trust open',
  NOT_ESTABLISHED: 'submit with --trust open, so that workers can prove themselves',
  ISOLATION_TOO_WEAK: 'start a worker with the isolation the job asks for (bubblewrap, or a container engine)',
  NETWORK_REFUSED: 'use machines of your own, or start a worker with --egress and a container engine',
  DISMISSED: 'connect other workers, or readmit one with "nightshift node dismiss PEER --remove"',
  BANNED: 'connect other workers; "nightshift node list" shows who is banned',
  CIRCUIT_OPEN: 'wait, or connect other workers',
  LEASES_EXPIRED: 'wait, or connect other workers: these returned no results for their leases of this job',
  CREDIT_LIMIT: 'wait: leasing resumes once the outstanding debt is settled; "nightshift wallet peers" shows it',
  COORDINATOR_UNFAIR: 'connect other workers: these consider this coordinator unfair',
  COORDINATOR_BEHIND:
    'see "nightshift status" on this coordinator: its ledger is behind the receipts that its workers hold',
  OWNER_DENIES: 'connect other workers: the owners of these deny this coordinator or this kind of app'
}
