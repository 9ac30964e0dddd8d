import { NightshiftError } from '../../model/errors.ts'
import type { JobView } from '../../model/job-view.ts'
import { jobEnded } from '../../model/states.ts'
import { deadline } from '../../util/deadline.ts'
import { throwAwayDirectory } from '../throw-away.ts'
import { ChaosCluster } from './chaos-cluster.ts'
import { type InjectedFault, injectPlannedFaults } from './fault-injector.ts'
import type { ChaosOptions } from './plan.ts'
import { compareWithReference, lastView, type PrepareRequest, tasksOf } from './compare-results.ts'
import { type ChaosReport, checkLedger, workerRows } from './report.ts'

interface ChaosRun {
  readonly options: ChaosOptions
  /** called for every run of the job */
  readonly prepare: PrepareRequest
  /** directory in which to keep logs and data; by default they are deleted */
  readonly keep?: string
  readonly onPhase: (text: string) => void
  readonly onJob: (job: JobView) => void
  readonly onFault: (fault: InjectedFault) => void
}

/**
 * Runs a job on a cluster of real processes while planned faults happen. Then it heals the cluster, compares the
 * results with reference runs and checks the ledger.
 * @throws NS_E_CLUSTER when a node does not come up, NS_E_ABORTED when told to stop
 */
export async function runChaos(run: ChaosRun, signal: AbortSignal): Promise<ChaosReport> {
  const { options, prepare, onPhase } = run
  onPhase(`starting a coordinator and ${options.workers} workers, each behind its own proxy`)
  const keeps = run.keep !== undefined
  const cluster = await ChaosCluster.open(run.keep ?? (await throwAwayDirectory()), options, keeps, signal).catch(
    (error: unknown) => {
      throwIfStopped(signal)
      throw error
    }
  )
  try {
    const client = await cluster.api()
    const { id } = await client.jobs.submit(await prepare(client, signal))
    const { job, faults } = await followUnderFaults(run, cluster, id, signal)
    const api = await cluster.api()
    if (job !== undefined && !jobEnded(job.state)) await api.jobs.abort(id)
    onPhase('running the job again on the coordinator alone, to compare')
    const comparison =
      job === undefined
        ? undefined
        : await compareWithReference(api, prepare, job, run.onJob, deadline(options.durationMs, signal))
    onPhase('checking the ledger')
    const ledger = await checkLedger(cluster, signal)
    throwIfStopped(signal)
    const tasks = await tasksOf(api, id)
    const { peerId, kills, deaths } = cluster.coordinator
    return {
      seed: options.seed,
      job,
      comparison,
      ledger,
      faults,
      workers: await workerRows(api, cluster, tasks),
      coordinator: { run: tasks.filter(({ worker }) => worker === peerId).length, kills, deaths },
      time: { ms: job?.endedAt === undefined ? 0 : job.endedAt - job.createdAt }
    }
  } catch (error) {
    throwIfStopped(signal)
    throw error
  } finally {
    onPhase('taking the cluster down')
    await cluster.close()
  }
}

/** Time allowed for the job to finish after the last fault. */
const AFTER_FAULTS_MS = 120_000

/** Follows the job while the faults happen, and after they have ended. The cluster is healed when this resolves. */
async function followUnderFaults(
  { options, onFault, onJob, onPhase }: ChaosRun,
  cluster: ChaosCluster,
  id: string,
  signal: AbortSignal
): Promise<{ readonly job: JobView | undefined; readonly faults: readonly InjectedFault[] }> {
  const faults: InjectedFault[] = []
  const jobOver = new AbortController()
  const clusterBroken = new AbortController()
  onPhase(`the faults of seed ${options.seed} begin`)
  const healed = injectPlannedFaults(cluster, options, deadline(options.durationMs, signal, jobOver.signal), fault => {
    faults.push(fault)
    onFault(fault)
  }).then(async () => {
    if (signal.aborted) return
    onPhase('the faults are over; restarting stopped nodes')
    await cluster.heal()
  })
  healed.catch(() => clusterBroken.abort())
  const job = await lastView(
    async () => await cluster.api(),
    id,
    deadline(options.durationMs + AFTER_FAULTS_MS, signal, clusterBroken.signal),
    onJob
  )
  jobOver.abort()
  await healed
  throwIfStopped(signal)
  return { job, faults }
}

function throwIfStopped(signal: AbortSignal): void {
  if (signal.aborted)
    throw new NightshiftError('NS_E_ABORTED', 'stopped before the run had ended', {
      remedy: 'run it again; nothing is left of its cluster'
    })
}
