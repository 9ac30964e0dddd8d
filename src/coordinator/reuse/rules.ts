// When the result of an earlier job holds for a new one: the app would see the same, the result was verified as
// strictly as the new job asks, and nothing has come to light since about the hosts that gave it.
import { permissionsRequestedBy } from '../../model/block.ts'
import {
  checkedFilesOf,
  type ComparedSpec,
  compareSettingsOf,
  determinismOf,
  usesComparator
} from '../../model/job-comparison.ts'
import type { JobSpec } from '../../model/job.ts'
import type { ReuseObstacle } from '../../model/reuse.ts'
import { CERTAIN } from '../../verification/credibility.ts'
import { hostName, isPenalizedFor, policyOf } from '../../verification/worker-reputation.ts'
import { attemptsIn, hostOf } from '../attempt.ts'
import type { ReusedResult } from '../events.ts'
import type { Chunk, Job, JobRecord, OriginalRun, ResultOrigin } from '../job-state.ts'
import { hasResults } from '../kept-results.ts'
import { appSeedOf } from '../scheduling/chunk-seed.ts'
import { specOfApp, specOfRevision, taskHashOf, taskOf } from '../scheduling/task.ts'
import type { CoordinatorState } from '../state.ts'
import { hasUnverifiableResults } from '../verification/pipeline/summary.ts'
import { comparesEveryResult, fixedReplicas, hasSampledChecker } from '../verification/policy.ts'
import { accuserIn, isDistrusted, isStruck, passesFor, reputationOf } from '../verification/trust.ts'
import { restsOnWarmRun } from '../verification/warm-runs.ts'
import { pick } from '../../util/pick.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { checkerConfigOf, isSampled } from '../../model/checker-config.ts'
import { hasEarlierRules } from '../job-rules.ts'
import { assetVersions } from '../../model/asset.ts'

type Result = Omit<ReusedResult, 'index' | 'files'>

interface EarlierApp {
  readonly obstacle: ReuseObstacle | undefined
  /** its results were compared at least as strictly as the new job's would be */
  readonly comparesStrictly: boolean
  /** by revision */
  readonly specHashes: readonly string[]
}

export class ReuseRules {
  readonly #state: CoordinatorState
  readonly #job: Job
  readonly #earlier: JobRecord
  readonly #now: number
  readonly #apps: EarlierApp[] = []

  constructor(state: CoordinatorState, job: Job, earlier: JobRecord, now: number) {
    this.#state = state
    this.#job = job
    this.#earlier = earlier
    this.#now = now
  }

  /** Returns the result of a stored chunk of the earlier job, or why a chunk with its input has to run. */
  judge(chunk: Chunk): Result | ReuseObstacle {
    const { app: index = 0, value } = chunk
    const app = (this.#apps[index] ??= earlierApp(this.#earlier, index, this.#job.record))
    if (app.obstacle !== undefined) return app.obstacle
    if (chunk.state !== 'DECIDED' || value === undefined) return 'NO_RESULT'
    if (!hasResults(this.#earlier)) return 'NOT_KEPT'
    if (this.#earlier.leftoverState !== undefined && restsOnWarmRun(attemptsIn(chunk, 'SETTLED')))
      return 'LESS_VERIFIED'
    if (hasEarlierRules(this.#earlier, chunk.attempts)) return 'APP_CHANGED'
    const reused = chunk.reused ?? originOf(this.#earlier.id, chunk, app)
    const result = { value, reused, risk: hasUnverifiableResults(this.#earlier) ? CERTAIN : (chunk.risk ?? CERTAIN) }
    const wasRunHere = reused.by.some(run => run.worker === this.#state.self && run.value === value)
    if (!wasRunHere && reused.by.some(({ worker }) => isDistrusted(this.#job, worker))) return 'DISTRUSTED'
    if (!wasRunHere && reused.by.some(run => this.#wasCaught(run, reused.by.length === 1))) return 'HOST_CAUGHT'
    return this.#isVerified(result, app) ? { ...result, ...pick(chunk, ['coverage']) } : 'LESS_VERIFIED'
  }

  #wasCaught({ worker, network, leasedAt, trusted }: OriginalRun, isAlone: boolean): boolean {
    const [state, job, now] = [this.#state, this.#job, this.#now]
    const { doubted = [], spec } = this.#earlier
    const host = reputationOf(state, hostName(network ?? ''))
    if (doubted.includes(worker) || doubted.includes(network ?? '') || isStruck(state, job, worker, now)) return true
    if (isPenalizedFor(host, job.appClass, now, accuserIn(state, job))) return true
    // a strike stops counting after a while, but the results from before it stay suspect
    if ([...reputationOf(state, worker).strikes, ...host.strikes].some(at => at >= leasedAt)) return true
    // a worker that fails a check without a strike loses only its passes
    const isAdaptive = spec.config.replicas === undefined && spec.app.manifest.determinism !== 'self-checked'
    return (
      (isAdaptive || isSampled(spec.app.manifest)) &&
      isAlone &&
      !trusted &&
      passesFor(state, job, worker, now, network) === 0
    )
  }

  #isVerified({ value, risk, reused: { by } }: Result, { comparesStrictly }: EarlierApp): boolean {
    const [before, asked] = [this.#earlier.spec.config, this.#job.record.spec.config]
    const exact = by.filter(run => run.value === value)
    const runs = comparesStrictly ? by : exact
    if (asked.trust === 'local') return exact.some(({ worker }) => worker === this.#state.self)
    const isTrusted = runs.some(({ trusted }) => trusted)
    if (!isTrusted) {
      const { determinism } = this.#job.record.spec.app.manifest
      if (asked.trust === 'private' || (asked.trust === 'verified' && before.trust === 'open')) return false
      if (determinism === 'none' || hasUnverifiableResults(this.#earlier)) return false
      // equal bytes satisfy any comparison, but no checker
      const wereEqual = exact.length > 1 && exact.length === by.length && determinism !== 'self-checked'
      if (!comparesStrictly && !wereEqual) return false
    }
    const replicas = fixedReplicas(this.#job)
    if (replicas !== undefined && !hasSampledChecker(this.#job))
      return new Set(runs.map(hostOf)).size >= replicas || (comparesStrictly && (before.replicas ?? 0) >= replicas)
    if (isTrusted) return true
    if (comparesEveryResult(this.#job) && new Set(runs.map(hostOf)).size < 2) return false
    if (risk <= this.#job.policy.epsilon * CERTAIN) return true
    return before.replicas === undefined && policyOf(before.confidence).epsilon <= this.#job.policy.epsilon
  }
}

function earlierApp(earlier: JobRecord, index: number, record: JobRecord): EarlierApp {
  const spec = specOfApp(earlier.spec, index)
  const revisions = Array.from({ length: (spec.revisions?.length ?? 0) + 1 }, (_, at) => specOfRevision(spec, at))
  return {
    obstacle: whatDiffers(spec, record.spec) ?? (appSeedOf(earlier) === appSeedOf(record) ? undefined : 'SEED_CHANGED'),
    comparesStrictly: comparesAsStrictly(spec, record.spec),
    specHashes: revisions.map(revised => taskHashOf(revised, earlier.chunkCount))
  }
}

function whatDiffers(before: JobSpec, spec: JobSpec): ReuseObstacle | undefined {
  if (permissionsRequestedBy(spec.app).length > 0) return 'NOT_HERMETIC'
  if (programOf(before) !== programOf(spec)) return 'APP_CHANGED'
  return JSON.stringify(before.params.app) === JSON.stringify(spec.params.app) ? undefined : 'PARAMS_CHANGED'
}

/** What runs, and on what. Limits decide only whether there is a result, and a name or version is not visible. */
function programOf(spec: JobSpec): string {
  const { bundleKey: _key, limits: _limits, params: _params, container, assets, ...task } = taskOf(spec, 0)
  const { manifest } = spec.app
  const image = container?.image.config.sha256
  return JSON.stringify([
    task,
    { ...container, image },
    ignoresPosition(spec),
    manifest.device_requirements.gpu,
    assetVersions(assets)
  ])
}

function comparesAsStrictly(before: JobSpec, spec: JobSpec): boolean {
  const rulesOf = ({ app: { manifest } }: JobSpec): string =>
    JSON.stringify([
      manifest.determinism,
      manifest.comparator,
      manifest.checker,
      manifest.compare,
      checkerConfigOf(manifest)
    ])
  const hasOwnRulesOfNewJob = (config: ComparedSpec['config']): boolean =>
    config.determinism === spec.config.determinism &&
    JSON.stringify(config.compare) === JSON.stringify(spec.config.compare)
  const isExact = (config: ComparedSpec['config']): boolean =>
    config.compare === undefined &&
    compareSettingsOf({ app: before.app, config }).tolerance === 0 &&
    determinismOf({ app: before.app, config }) !== 'class'
  // which of a job's settings applied to a chunk is not recorded, so each must satisfy the new job
  const asked = spec.config.tolerance
  const isTightEnough = (config: ComparedSpec['config']): boolean =>
    config.tolerance === undefined
      ? asked === undefined || !usesComparator({ app: before.app, config })
      : config.tolerance <= (asked ?? 0)
  const configs = [before.config, ...(before.revisions ?? [])]
  const checksAllFiles = (config: ComparedSpec['config']): boolean => {
    const checked = checkedFilesOf({ app: before.app, config })
    return checked === undefined || checkedFilesOf(spec)?.every(glob => checked.includes(glob)) === true
  }
  const isStrict = configs.every(
    config => checksAllFiles(config) && isTightEnough(config) && (hasOwnRulesOfNewJob(config) || isExact(config))
  )
  return isStrict && rulesOf(before) === rulesOf(spec)
}

function originOf(job: string, chunk: Chunk, { specHashes }: EarlierApp): ResultOrigin {
  const by = attemptsIn(chunk, 'SETTLED').map(attempt => ({
    ...pick(attempt, ['worker', 'network', 'epoch', 'leasedAt', 'trusted', 'own']),
    ...pick(attempt.result, ['value', 'attestation']),
    specHash: specHashes[attempt.revision ?? 0] ?? ''
  }))
  return { job, chunk: chunk.index, by }
}
