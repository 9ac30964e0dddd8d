import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { Api, ended, type StartedNode, startNode } from '../support/nodes.ts'
import { compileWat, NOOP, pushWasm } from '../support/wasm.ts'

/** Measurements of a no-op job, or of part of one. */
export interface SmallChunks {
  readonly perSecond: number
  /** From submission to the start of the measured range. */
  readonly warmUpMs: number
  /** CPU time per chunk. */
  readonly coordinatorMs: number
  /** CPU time per chunk of all workers and their sandboxes. */
  readonly workersMs: number
  /** Peak coordinator RSS so far. */
  readonly peakMiB: number
}

export interface SmallJob {
  readonly chunks: number
  /** Measure between these finished-chunk counts, then abort. Default: the whole job. */
  readonly between?: readonly [number, number]
  /** App name. Default: a no-op app. */
  readonly app?: string
}

/**
 * Runs no-op jobs in sequence on two single-slot workers.
 * @param counts chunk count of each job
 */
export async function runSmallChunks(counts: readonly number[], shape?: ClusterShape): Promise<readonly SmallChunks[]> {
  const cluster = await SmallCluster.start(shape)
  try {
    const found: SmallChunks[] = []
    for (const chunks of counts) found.push(await cluster.run({ chunks }))
    return found
  } finally {
    await cluster.close()
  }
}

export interface ClusterShape {
  /** each is a process with one slot; default 2 */
  readonly workers?: number
  /** Use untrusted workers, which are paid and commit to and sign each result. Default: own workers. */
  readonly areStrangers?: boolean
  readonly coordinatorArgs?: readonly string[]
  readonly workerArgs?: readonly string[]
}

interface Progress {
  readonly state: string
  readonly chunks: { readonly done: number }
}

const QUIET = ['--log-level', 'warn']

/** A coordinator and workers as processes, which end with this one. */
export class SmallCluster {
  readonly dir: string
  readonly coordinator: StartedNode
  readonly api: Api
  readonly #workers: StartedNode[] = []
  readonly #areStrangers: boolean
  #noop: string | undefined

  private constructor(dir: string, coordinator: StartedNode, api: Api, areStrangers: boolean) {
    this.dir = dir
    this.coordinator = coordinator
    this.api = api
    this.#areStrangers = areStrangers
  }

  static async start(shape: ClusterShape = {}): Promise<SmallCluster> {
    const { workers = 2, areStrangers = false, coordinatorArgs = [], workerArgs = [] } = shape
    const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
    const coordinator = await startNode('coordinator', join(dir, 'c'), [...coordinatorArgs, ...QUIET])
    const cluster = new SmallCluster(dir, coordinator, await Api.of(coordinator.dataDir), areStrangers)
    try {
      for (let i = 1; i <= workers; i++) await cluster.#addWorker(`w${i}`, workerArgs)
      return cluster
    } catch (error) {
      await cluster.close()
      throw error
    }
  }

  async close(): Promise<void> {
    await Promise.all(
      [...this.#workers, this.coordinator].map(async node => {
        await node.stop()
      })
    )
    await rm(this.dir, { recursive: true, force: true })
  }

  async run({ chunks, between, app }: SmallJob): Promise<SmallChunks> {
    const { api } = this
    this.#noop ??= await pushWasm(api, 'noop', await compileWat(NOOP))
    const submittedAt = performance.now()
    const { id } = (await api.submit({
      name: `no-op ${chunks}`,
      app: app ?? this.#noop,
      partitioner: 'replicate',
      assembler: 'passthrough',
      params: { partitioner: { n: chunks }, app: {}, assembler: {} },
      config: { estimate: 0.002, budget: '1000', ...(this.#areStrangers ? { replicas: 1 } : {}) }
    })) as { id: string }
    await api.waitFor(id, job => job.state !== 'SUBMITTED' && job.state !== 'PARTITIONING', 600_000)
    const start = await this.#reached(id, between?.[0] ?? 0)
    const end = await this.#reached(id, between?.[1] ?? Infinity)
    const status = await readFile(`/proc/${this.coordinator.process.pid ?? 0}/status`, 'utf8')
    if (between !== undefined) {
      // Fails harmlessly if the job has already finished.
      await api.request('POST', `/v1/computing/jobs/${id}/abort`)
      await api.waitFor(id, ended, 600_000)
    }
    const done = end.done - start.done
    const used = ({ process: { pid = 0 } }: StartedNode): number =>
      ((end.processorMs.get(pid) ?? 0) - (start.processorMs.get(pid) ?? 0)) / done
    return {
      perSecond: (1000 * done) / (end.at - start.at),
      warmUpMs: start.at - submittedAt,
      coordinatorMs: used(this.coordinator),
      workersMs: this.#workers.reduce((sum, worker) => sum + used(worker), 0),
      peakMiB: Number(/VmHWM:\s+(\d+) kB/.exec(status)?.[1] ?? 'NaN') / 1024
    }
  }

  /** Waits until `chunks` chunks are done or the job ends. */
  async #reached(
    id: string,
    chunks: number
  ): Promise<{ done: number; at: number; processorMs: ReadonlyMap<number, number> }> {
    const ask = async (): Promise<Progress> => (await this.api.job(id)) as Progress
    let job = await ask()
    // Poll slowly: requests add to the coordinator's CPU time.
    for (; !ended(job) && job.chunks.done < chunks; job = await ask()) await delay(200)
    if (ended(job) && job.state !== 'COMPLETED') throw new Error(`the job ended ${JSON.stringify(job)}`)
    return { done: job.chunks.done, at: performance.now(), processorMs: await processorMs() }
  }

  /** Starts a worker and waits until the coordinator knows it. */
  async #addWorker(name: string, args: readonly string[]): Promise<void> {
    const { api, coordinator } = this
    const peers = coordinator.addresses.flatMap(address => ['--peer', address])
    const worker = await startNode('worker', join(this.dir, name), [...peers, '--slots', '1', ...args, ...QUIET])
    this.#workers.push(worker)
    for (let tries = 0; tries < 600; tries++) {
      const { machines } = (await api.call('GET', '/v1/computing/machines')) as { machines: { peer: string }[] }
      if (machines.some(machine => machine.peer === worker.peerId)) {
        if (!this.#areStrangers) await api.call('PUT', `/v1/computing/machines/${worker.peerId}/own`)
        return
      }
      await delay(100)
    }
    throw new Error(`worker ${worker.peerId} did not come`)
  }
}

const TICK_MS = 10

/** CPU time by pid, including live and exited descendants. */
async function processorMs(): Promise<ReadonlyMap<number, number>> {
  const own = new Map<number, { readonly parent: number; readonly ms: number }>()
  for (const name of await readdir('/proc')) {
    if (!/^\d+$/.test(name)) continue
    const stat = await readFile(`/proc/${name}/stat`, 'utf8').catch(() => undefined)
    // The parenthesized command name may contain any character.
    const fields = stat?.slice(stat.lastIndexOf(')') + 2).split(' ')
    if (fields === undefined) continue
    const ticks = fields.slice(11, 15).reduce((sum, field) => sum + Number(field), 0)
    own.set(Number(name), { parent: Number(fields[1]), ms: ticks * TICK_MS })
  }
  const all = new Map<number, number>()
  for (const [pid, { ms }] of own)
    for (let at: number | undefined = pid; at !== undefined && at > 0; at = own.get(at)?.parent)
      all.set(at, (all.get(at) ?? 0) + ms)
  return all
}
