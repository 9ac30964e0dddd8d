import { resolve } from 'node:path'
import { Argument, type Command, InvalidArgumentError } from 'commander'
import { runsUnsandboxed } from '../cluster/own-machine.ts'
import { asNightshiftError, NightshiftError } from '../model/errors.ts'
import { counted } from '../model/labels.ts'
import { LIMITS } from '../model/limits.ts'
import { POOL_NAME, type PoolAllocation, type PoolSettings, type PoolView, type WorkerSize } from '../model/pool.ts'
import { MIB } from '../model/units.ts'
import { findCoordinator } from '../sdk/client/connect.ts'
import type { Nightshift } from '../sdk/client/nightshift.ts'
import { quoted } from '../model/shell-word.ts'
import { formatBytes, formatDuration, present } from '../util/format.ts'
import { coordinatorCommands, integerInRange, parseDurationOption, type Run } from './options.ts'
import { type CommandOptions, print, printResult, printRows } from './output.ts'

const ROUTE = '/v1/computing/pools'
const DEFAULT_IDLE_TIMEOUT_MS = 300_000

export function define(pool: Command, run: Run): void {
  const command = coordinatorCommands(pool)
  command('add', 'start workers through a batch system whenever work waits')
    .addArgument(new Argument('<kind>', 'the batch system').choices(['slurm']))
    .argument('[sbatch-options...]', 'after "--": the resources of one worker, its partition and so on')
    .requiredOption(
      '--max-workers <n>',
      'allocations at a time, queued or running',
      integerInRange(1, LIMITS.poolWorkers)
    )
    .requiredOption('--time-limit <time>', 'wall time of each allocation, like 30m or 4h', durationFrom('1m'))
    .option('--idle-timeout <time>', 'a worker exits after this long without a task; default 5m', durationFrom('1s'))
    .option('--name <name>', 'name of the pool; default: its kind', parseName)
    .option('--work-dir <dir>', 'shared directory for logs and the join token; default: the data directory')
    .option('--address <host:port>', 'where compute nodes reach the coordinator; default: its listen addresses')
    .option('--allow-process-isolation', 'where bubblewrap does not work, run your own jobs without a sandbox')
    .action(run(add))
  command('list', 'list the pools with their allocations and last error').action(run(list))
  command('resume <name>', 'resume a pool that failures have paused').action(run(resume))
  command('remove <name>', 'remove a pool and cancel its allocations').action(run(remove))
}

function durationFrom(minimum: string): (text: string) => number {
  return text => {
    const ms = Math.round(parseDurationOption(text))
    if (ms < parseDurationOption(minimum)) throw new InvalidArgumentError(`It must be at least ${minimum}.`)
    return ms
  }
}

function parseName(text: string): string {
  if (!POOL_NAME.test(text)) throw new InvalidArgumentError('Use up to 24 letters, digits, "-" and "_".')
  return text
}

async function connect({ data }: CommandOptions): Promise<Nightshift> {
  return await findCoordinator(data).catch((error: unknown) => {
    const { code, message } = asNightshiftError(error)
    if (code !== 'NS_E_NO_COORDINATOR' || data !== undefined) throw error
    throw new NightshiftError(code, message, { remedy: 'on a login node, start one with "nightshift up --no-worker"' })
  })
}

interface AddCommand
  extends CommandOptions, Pick<PoolSettings, 'maxWorkers' | 'workDir' | 'address' | 'allowProcessIsolation'> {
  readonly name?: string
  /** milliseconds */
  readonly timeLimit: number
  readonly idleTimeout?: number
}

async function add(kind: 'slurm', sbatchOptions: string[], command: AddCommand): Promise<void> {
  const { name = kind, maxWorkers, address, workDir } = command
  const settings: PoolSettings = {
    name,
    kind,
    maxWorkers,
    timeLimitMs: command.timeLimit,
    idleTimeoutMs: command.idleTimeout ?? DEFAULT_IDLE_TIMEOUT_MS,
    sbatchOptions,
    allowProcessIsolation: command.allowProcessIsolation ?? runsUnsandboxed(),
    address,
    workDir: workDir === undefined ? undefined : resolve(workDir)
  }
  const client = await connect(command)
  // a remote coordinator refuses the request, and must not see the environment
  const env = client.isElsewhere ? {} : process.env
  const { pool } = await client.post<{ pool: PoolView }>(ROUTE, { settings, env })
  printResult(
    command.output,
    { pool },
    `pool ${name} starts up to ${counted(maxWorkers, 'worker')} when work waits`,
    `  their logs: ${pool.logDir}`
  )
}

async function list(command: CommandOptions): Promise<void> {
  const { pools } = await (await connect(command)).get<{ pools: readonly PoolView[] }>(ROUTE)
  const count = ({ allocations }: PoolView, ...states: PoolAllocation['state'][]): number =>
    allocations.filter(({ state }) => states.includes(state)).length
  printRows(command.output, 'pools', pools, {
    name: pool => pool.name,
    status: pool => pool.status,
    workers: pool => `${count(pool, 'connected')} of ${pool.maxWorkers}`,
    pending: pool => String(count(pool, 'queued', 'starting')),
    wanted: pool => String(pool.workersWanted),
    'worker size': pool => (pool.workerSize === undefined ? 'not known yet' : sizeText(pool.workerSize)),
    'time limit': pool => formatDuration(pool.timeLimitMs),
    'sbatch options': pool => pool.sbatchOptions.map(quoted).join(' ')
  })
  if (command.output === 'json') return
  for (const { name, status, lastError } of pools) {
    if (lastError !== undefined) print(`\n${name}: ${lastError}`)
    if (status === 'paused')
      print(`  fix the cause and run "nightshift pool resume ${name}"; to change options, remove and add the pool`)
  }
}

function sizeText({ cores = 0, memoryMiB = 0, gpus = 0 }: WorkerSize): string {
  return present(counted(cores, 'core'), formatBytes(memoryMiB * MIB), gpus > 0 && counted(gpus, 'GPU')).join(', ')
}

async function resume(name: string, command: CommandOptions): Promise<void> {
  const resumed = await (await connect(command)).post(`${ROUTE}/${encodeURIComponent(name)}/resume`)
  printResult(command.output, resumed, `pool ${name} is active`)
}

async function remove(name: string, command: CommandOptions): Promise<void> {
  const client = await connect(command)
  await client.delete(`${ROUTE}/${encodeURIComponent(name)}`)
  const pool = (await client.get<{ pools: readonly PoolView[] }>(ROUTE)).pools.find(left => left.name === name)
  printResult(
    command.output,
    { removed: name, pool },
    pool === undefined
      ? `pool ${name} is removed, and its allocations are cancelled`
      : `pool ${name} stays listed until Slurm confirms that its allocations are cancelled`,
    pool?.lastError !== undefined && `  ${pool.lastError}`
  )
}
