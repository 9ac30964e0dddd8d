import type { CoordinatorIo } from '../../coordinator/io/coordinator-io.ts'
import { newAllocatorState } from '../../coordinator/pools/allocator.ts'
import { chunkDemands, DemandEstimator, type JobDemand, type PoolOutlook } from '../../coordinator/pools/demand.ts'
import { ensurePrivateDirectory } from '../../fs/private-directory.ts'
import { createSemaphore } from '../../util/limits/semaphore.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { LIMITS } from '../../model/limits.ts'
import type { PoolSettings, PoolView, Scaling, WorkerSize } from '../../model/pool.ts'
import type { Variables } from '../../model/task.ts'
import type { JoinTokens } from '../join-tokens.ts'
import { type PoolRecord, readPools, writePool } from './pool-file.ts'
import { checkSbatchOptions, slurmEnvironment } from './sbatch-options.ts'
import { type EphemeralWorkerView, type PoolContext, SlurmPool } from './slurm-pool.ts'
import { SlurmClient } from './slurm.ts'
import { PoolWorkDirectory } from './work-directory.ts'

/** What the pools need to know of command jobs, and what they tell them. */
interface CommandLoad {
  poolOutlook: (job: { readonly demand: JobDemand }) => PoolOutlook | undefined
  readonly demands: () => readonly JobDemand[]
  readonly jobMachines: () => readonly { peer: string; succeeded: number; failed: number; isBusy: boolean }[]
}

/** Also the shortest time between two Slurm commands of a pool. */
const TICK_MS = 500

/** The coordinator's Slurm pools, and the demand figure for external autoscalers. */
export class Pools {
  readonly #io: CoordinatorIo
  readonly #commands: CommandLoad
  readonly #context: PoolContext
  readonly #adding = createSemaphore(1)
  /** the groups of external autoscalers, by token; undefined stands for all ephemeral workers outside pools */
  readonly #groups = new Map<string | undefined, { readonly estimator: DemandEstimator; size?: WorkerSize }>()
  #pools: SlurmPool[] = []
  #ticker: NodeJS.Timeout | undefined
  #postedNotices = '[]'

  static async open(io: CoordinatorIo, dataDir: string, commands: CommandLoad, tokens: JoinTokens): Promise<Pools> {
    const pools = new Pools(io, commands, { dataDir, tokens, clock: io.clock, log: io.log })
    for (const record of await readPools(dataDir)) pools.#start(record)
    return pools
  }

  private constructor(io: CoordinatorIo, commands: CommandLoad, context: PoolContext) {
    this.#io = io
    this.#commands = commands
    this.#context = context
    commands.poolOutlook = job => (this.#pools.length === 0 ? undefined : this.#outlook(job.demand))
  }

  /** A worker of unknown size counts as one slot. */
  get maxSlots(): number {
    return this.#current.reduce((sum, { view }) => sum + view.maxWorkers * (view.workerSize?.cores ?? 1), 0)
  }

  list(): PoolView[] {
    return this.#pools.filter(({ isDeleted }) => !isDeleted).map(({ view }) => view)
  }

  /**
   * @param shell the owner's environment
   * @throws NS_E_USAGE, or NS_E_POOL if Slurm would not accept the allocations
   */
  async add(settings: PoolSettings, shell: Variables): Promise<PoolView> {
    return await this.#adding(async () => {
      const { dataDir, tokens } = this.#context
      checkSbatchOptions(settings.sbatchOptions)
      if (this.#current.some(({ record }) => record.settings.name === settings.name))
        throw new NightshiftError('NS_E_USAGE', `a pool named ${settings.name} exists already`, {
          remedy: `choose another --name, or run "nightshift pool remove ${settings.name}" first`
        })
      if (this.#current.length >= LIMITS.pools)
        throw new NightshiftError('NS_E_TOO_LARGE', `a coordinator has at most ${LIMITS.pools} pools`, {
          remedy: 'remove one with "nightshift pool remove"'
        })
      const jobName = `nightshift-${settings.name}-${Buffer.from(this.#io.random.bytes(6)).toString('hex')}`
      const draft = { jobName, settings, env: slurmEnvironment(shell) }
      const directory = new PoolWorkDirectory(dataDir, draft)
      await new SlurmClient(draft).test(directory.job).catch((error: unknown) => {
        throw new NightshiftError('NS_E_POOL', `the trial submission failed: ${errorMessage(error)}`)
      })
      await ensurePrivateDirectory(directory.path).catch((error: unknown) => {
        throw new NightshiftError('NS_E_POOL', `the pool's directory cannot be created: ${errorMessage(error)}`, {
          remedy: 'set --work-dir to a directory of yours that the compute nodes share'
        })
      })
      const record = { ...draft, tokenId: (await tokens.create(jobName)).id, allocator: newAllocatorState() }
      await writePool(dataDir, record)
      return this.#start(record).view
    })
  }

  async resume(name: string): Promise<PoolView> {
    const pool = this.#find(name, this.#current)
    await pool.resume()
    return pool.view
  }

  /** Returns the pool if its removal continues in the background. */
  async remove(name: string): Promise<PoolView | undefined> {
    const pool = this.#find(name, [...this.#current, ...this.#pools])
    await pool.remove()
    return pool.isDeleted ? undefined : pool.view
  }

  /**
   * @param given the size of one worker; default: that of the last one seen
   * @param token the id or name of the group's join token
   */
  scaling(given: WorkerSize, token?: string): Scaling {
    const found = this.#context.tokens.list().filter(({ id, name }) => id === token || name === token)
    if (token !== undefined && found.length === 0)
      throw new NightshiftError('NS_E_USAGE', 'there is no such join token', {
        remedy: '"nightshift join-token list" shows their ids and names'
      })
    const group = this.#groups.getOrInsertComputed(token, () => ({ estimator: new DemandEstimator() }))
    const workers = this.#workers(id =>
      token === undefined ? !this.#pools.some(({ record }) => record.tokenId === id) : found.some(one => one.id === id)
    )
    group.size = workers.findLast(({ size }) => size !== undefined)?.size ?? group.size
    const jobs = [...chunkDemands(this.#io.state, this.#io.clock.now()), ...this.#commands.demands()]
    return group.estimator.estimate(jobs, workers, { ...group.size, ...given })
  }

  /** Cancels all allocations. The pools stay, and allocate again after the next start. */
  async close(): Promise<void> {
    clearInterval(this.#ticker)
    await Promise.all(this.#pools.map(async pool => await pool.close()))
  }

  get #current(): SlurmPool[] {
    return this.#pools.filter(({ record }) => record.allocator.status !== 'removing')
  }

  #find(name: string, among: readonly SlurmPool[]): SlurmPool {
    const pool = among.find(({ record, isDeleted }) => record.settings.name === name && !isDeleted)
    if (pool !== undefined) return pool
    throw new NightshiftError('NS_E_USAGE', `there is no pool ${name}`, { remedy: '"nightshift pool list" shows all' })
  }

  #start(record: PoolRecord): SlurmPool {
    const pool = new SlurmPool(this.#context, record)
    this.#pools.push(pool)
    this.#ticker ??= setInterval(() => this.#tick(), TICK_MS).unref()
    return pool
  }

  #tick(): void {
    this.#pools = this.#pools.filter(({ isDeleted }) => !isDeleted)
    // members must not spend the owner's Slurm budget
    const chunkJobs = chunkDemands(this.#io.state, this.#io.clock.now()).filter(({ isOwners }) => isOwners)
    const jobs = [...chunkJobs, ...this.#commands.demands()]
    for (const pool of this.#pools) {
      const workers = this.#workers(id => id === pool.record.tokenId)
      pool.tick(jobs, workers)
    }
    const notices = chunkJobs.flatMap(job => {
      const outlook = job.waiting > 0 ? this.#outlook(job) : undefined
      return outlook === undefined ? [] : [[job.jobId, outlook.text] as const]
    })
    const text = JSON.stringify(notices)
    if (text !== this.#postedNotices) this.#io.post({ kind: 'pool-notices', notices: new Map(notices) })
    this.#postedNotices = text
  }

  #outlook(job: JobDemand): PoolOutlook | undefined {
    const pools = this.#current
    if (pools.length === 0) return undefined
    const able = pools.filter(pool => pool.canRun(job))
    const lines = able.length > 0 ? able.map(({ view }) => waitingText(view)) : pools.map(({ view }) => unfitText(view))
    return { canHelp: able.length > 0, text: lines.join('; ') }
  }

  #workers(hasToken: (id: string | undefined) => boolean): EphemeralWorkerView[] {
    const { ephemeral, workers, machines } = this.#io.state
    const inJobs = this.#commands.jobMachines()
    const busy = new Set(inJobs.flatMap(({ peer, isBusy }) => (isBusy ? peer : [])))
    const productive = new Set(inJobs.flatMap(({ peer, succeeded, failed }) => (succeeded + failed > 0 ? peer : [])))
    return [...ephemeral].flatMap(([peer, { token }]) => {
      const worker = workers.get(peer)
      if (!hasToken(token) || worker?.connected !== true || worker.offer === undefined) return []
      const { slotsTotal, memoryMiB, gpus, suspended } = worker.offer
      const offersAll = slotsTotal > 0 && suspended === undefined && !worker.draining
      return {
        peer,
        name: machines.get(peer)?.name ?? '',
        isBusy: worker.inFlight.size > 0 || busy.has(peer),
        hasWorked: worker.commits.length > 0 || productive.has(peer),
        size: offersAll ? { cores: slotsTotal, memoryMiB, gpus: gpus.length } : undefined
      }
    })
  }
}

function waitingText({ name, status, allocations, lastError }: PoolView): string {
  if (status === 'paused') return `pool ${name} is paused until "nightshift pool resume ${name}": ${lastError ?? ''}`
  const detail = lastError ?? allocations.find(({ reason }) => reason)?.reason
  return `waiting for workers from pool ${name}${detail === undefined ? '' : ` (${detail})`}`
}

function unfitText({ name }: PoolView): string {
  return (
    `the workers of pool ${name} cannot run this job; ` +
    `add a pool that can, or retry with "nightshift pool resume ${name}"`
  )
}
