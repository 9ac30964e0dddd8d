import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { launch, type StartedNode } from '../../support/nodes.ts'
import { requireProgram, writePythonApp, writeTable } from './workloads.ts'
import { atLeast, type Line, NotMeasured } from './lines.ts'

const run = promisify(execFile)
const MAIN = fileURLToPath(new URL('../../../dist/cli/main.js', import.meta.url))

const BYTES = 48e6
const CHUNK = '1MiB'
const RATE = '1gbit'

/** Works on each row for a while, so that a chunk takes a good part of a second. */
const WORK = `import json, os
total = 0
with open(os.path.join(os.environ["TASK_DIR"], "data.bin")) as rows:
    next(rows)
    for row in rows:
        value = int(row.rsplit(",", 1)[1])
        for _ in range(100):
            value = (value * 1103515245 + 12345) % 2147483648
        total += value
with open(os.path.join(os.environ["TASK_RESULTS_DIR"], "total.json"), "w") as out:
    json.dump({"total": total}, out)
`

/**
 * Two machines with one core each, and 1 Gbit/s between them: the first has the coordinator, too. The same job runs on
 * the first alone and on both.
 */
export async function twoMachines(): Promise<readonly Line[]> {
  await requireProgram('unshare', 'util-linux')
  await requireProgram('taskset', 'util-linux')
  await requireProgram('tc', 'iproute2')
  if (process.getuid?.() !== 0) throw new NotMeasured('network namespaces need root')
  if (availableParallelism() < 2) throw new NotMeasured('two machines need two cores')
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-machines-'))
  const machines = [await Machine.start(0), await Machine.start(1)] as const
  const nodes: StartedNode[] = []
  try {
    const [first, second] = machines
    await connect(first, second)
    await writePythonApp(dir, 'work', WORK)
    await writeTable(join(dir, 'table.csv'), BYTES)
    const network = ['--profile', 'local', '--log-level', 'warn', '--listen']
    const coordinator = await launch(first.on, 'coordinator', join(dir, 'coordinator'), [
      ...network,
      `/ip4/${first.address}/tcp/0`
    ])
    nodes.push(coordinator)
    const nightshift = async (...args: readonly string[]): Promise<string> => {
      const [program = '', ...before] = first.on
      const env = { ...process.env, NO_COLOR: '1', NIGHTSHIFT_DATA: dir, NIGHTSHIFT_CLUSTER: join(dir, 'none') }
      return (await run(program, [...before, process.execPath, MAIN, ...args], { cwd: dir, env })).stdout
    }
    const join_ = async (machine: Machine, name: string): Promise<void> => {
      const peers = coordinator.addresses.flatMap(address => ['--peer', address])
      const own = ['--own', coordinator.peerId, '--slots', '1']
      const worker = await launch(machine.on, 'worker', join(dir, name), [
        ...network,
        `/ip4/${machine.address}/tcp/0`,
        ...peers,
        ...own
      ])
      nodes.push(worker)
      await nightshift('node', 'own', worker.peerId)
    }
    const secondsOfJob = async (out: string): Promise<number> => {
      const startedAt = performance.now()
      await nightshift(
        ...['job', 'run', '--app', 'work', '--partitioner', 'rows', '--assembler', 'sum'],
        ...['--param', `partitioner.size=${CHUNK}`, '--input', 'table.csv', '--out', out, '--overwrite']
      )
      return (performance.now() - startedAt) / 1000
    }
    await join_(first, 'first')
    const alone = await secondsOfJob('alone')
    await join_(second, 'second')
    const both = await secondsOfJob('both')
    return [
      atLeast(
        1.8,
        '',
        'speedup on two single-core machines over 1 Gbit/s',
        alone / both,
        `${alone.toFixed(1)} s alone, ${both.toFixed(1)} s together: ${(alone / both).toFixed(2)}`
      )
    ]
  } finally {
    await Promise.all(
      nodes.map(async node => {
        await node.stop()
      })
    )
    for (const machine of machines) await machine.end()
    await rm(dir, { recursive: true, force: true })
  }
}

/**
 * An anonymous network namespace pinned to one core. Its holder process exits with this one, so the namespace and its
 * interfaces never leak.
 */
class Machine {
  readonly address: string
  /** Command prefix that runs a program on this machine. */
  readonly on: readonly string[]
  readonly pid: string
  readonly #holder: ChildProcess

  private constructor(index: number, holder: ChildProcess) {
    this.#holder = holder
    this.pid = String(holder.pid ?? 0)
    this.address = `10.78.0.${index + 1}`
    this.on = ['nsenter', `--net=/proc/${this.pid}/ns/net`, 'taskset', '--cpu-list', String(index)]
  }

  static async start(index: number): Promise<Machine> {
    const holder = spawn('unshare', ['--net', 'sh', '-c', 'echo ready; exec cat'], {
      stdio: ['pipe', 'pipe', 'inherit']
    })
    await Promise.race([
      once(holder.stdout, 'data'),
      once(holder, 'exit').then(() => {
        throw new NotMeasured('this system gives no network namespace')
      })
    ])
    return new Machine(index, holder)
  }

  async run(...command: readonly string[]): Promise<void> {
    const [program = '', ...before] = this.on
    await run(program, [...before, ...command])
  }

  async end(): Promise<void> {
    const gone = once(this.#holder, 'exit')
    this.#holder.stdin?.end()
    await gone
  }
}

async function connect(first: Machine, second: Machine): Promise<void> {
  await run('ip', [
    ...['link', 'add', 'name', 'wire', 'netns', first.pid, 'type', 'veth'],
    ...['peer', 'name', 'wire', 'netns', second.pid]
  ])
  for (const machine of [first, second]) {
    await machine.run('ip', 'link', 'set', 'lo', 'up')
    await machine.run('ip', 'addr', 'add', `${machine.address}/24`, 'dev', 'wire')
    await machine.run('ip', 'link', 'set', 'wire', 'up')
    await machine.run(
      'tc',
      'qdisc',
      'add',
      'dev',
      'wire',
      'root',
      'tbf',
      'rate',
      RATE,
      'burst',
      '1mb',
      'latency',
      '20ms'
    )
  }
}
