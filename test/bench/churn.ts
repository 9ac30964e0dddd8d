import { cp, mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { derivePrng } from '../../src/cluster/chaos/prng.ts'
import type { LostTime } from '../../src/model/lost-time.ts'
import { Internet, whyNoNetworks } from '../support/netns.ts'
import { launch, type StartedNode } from '../support/nodes.ts'
import { builtRelease, environmentIn, exec, mainOf, ROOT } from '../upgrade/releases.ts'
import { printMeasurements } from './measurement.ts'

const BASELINE = '1d3daaf0'
const WORKERS = ['a', 'b', 'c']
const CHUNKS = 9
const STEPS = 120
const CHECKPOINT_INTERVAL_S = 5
/** Faults begin only while the job would run without them, so a slower cluster meets no more of them. */
const FAULT_SECONDS = (CHUNKS / WORKERS.length) * STEPS
const COORDINATOR = 'coordinator'

const SCENARIOS = [
  { name: 'outages, sleep, pauses and restarts', kinds: ['outage', 'sleep', 'pause'], checkpoints: false, goal: 0.95 },
  { name: 'with kills and checkpoints', kinds: ['kill', 'outage', 'sleep', 'pause'], checkpoints: true, goal: 0.9 }
] as const
type Scenario = (typeof SCENARIOS)[number]

interface Fault {
  readonly kind: Scenario['kinds'][number] | 'restart'
  /** since the end of the machine's last fault */
  readonly afterS: number
  readonly lastsS: number
}

/** Prints the share of task time that went into results, under the same faults for this build and a release. */
export async function benchChurn([seed = '1']: readonly string[]): Promise<void> {
  const unavailable = await whyNoNetworks()
  if (unavailable !== undefined) return console.log(`churn: skipped, ${unavailable}`)
  const release = await builtRelease(BASELINE)
  const internet = await Internet.make()
  const clusters: ChurnCluster[] = []
  try {
    for (const scenario of SCENARIOS) {
      for (const installation of [ROOT, release]) {
        const cluster = new ChurnCluster(internet, clusters.length, installation, scenario)
        clusters.push(cluster)
        await cluster.start()
      }
    }
    const shares = await Promise.all(clusters.map(async cluster => await cluster.measure(Number(seed))))
    printMeasurements(
      SCENARIOS.map(({ name, goal }, index) => {
        const [ratio = NaN, baseline = NaN] = shares.slice(2 * index)
        const value = `${ratio.toFixed(3)} of task time is useful`
        return { name: `churn: ${name}`, value, baseline: `${baseline.toFixed(3)} in ${BASELINE}`, ratio, goal }
      })
    )
  } finally {
    await Promise.all(clusters.map(async cluster => await cluster.stop()))
    await internet.close()
  }
}

function faultsOf(seed: number, machine: string, { kinds }: Scenario): Fault[] {
  const random = derivePrng(seed, machine)
  const faults: Fault[] = []
  // Taking turns makes every kind occur, whatever the seed.
  for (let at = 0, turn = WORKERS.indexOf(machine); ; turn++) {
    const fault: Fault =
      machine === COORDINATOR
        ? { kind: 'restart', afterS: random.whole(100, 200), lastsS: random.whole(5, 40) }
        : { kind: kinds[turn % kinds.length] ?? 'outage', afterS: random.whole(30, 90), lastsS: random.whole(20, 90) }
    if (at + fault.afterS > FAULT_SECONDS) return faults
    faults.push(fault)
    at += fault.afterS + fault.lastsS
  }
}

/** A coordinator and its own workers, each in a network namespace. */
class ChurnCluster {
  readonly #internet: Internet
  readonly #index: number
  readonly #installation: string
  readonly #scenario: Scenario
  readonly #dir: string
  readonly #nodes = new Map<string, StartedNode>()

  constructor(internet: Internet, index: number, installation: string, scenario: Scenario) {
    this.#internet = internet
    this.#index = index
    this.#installation = installation
    this.#scenario = scenario
    this.#dir = join(internet.dir, `cluster-${index}`)
  }

  async start(): Promise<void> {
    await mkdir(this.#dir)
    for (const [number, machine] of [COORDINATOR, ...WORKERS].entries()) {
      await this.#internet.host(this.#host(machine), 10 * (this.#index + 1) + number)
      const { peerId } = await this.#launch(machine)
      if (machine !== COORDINATOR) await this.#cli(COORDINATOR, 'node', 'own', peerId)
    }
  }

  /** Runs the job and returns the useful share of all steps that were executed. */
  async measure(seed: number): Promise<number> {
    const id = await this.#submit()
    await Promise.all(
      [COORDINATOR, ...WORKERS].map(async machine => {
        for (const fault of faultsOf(seed, machine, this.#scenario)) await this.#inject(machine, fault)
      })
    )
    const job = JSON.parse(await this.#cli(COORDINATOR, 'job', 'wait', id)) as { lost?: LostTime[] }
    const executed = (await exec('find', [this.#dir, '-name', '*.steps', '-exec', 'cat', '{}', '+'])).stdout.length
    const reported = (job.lost ?? []).map(({ ms, machine, cause }) => `${Math.round(ms / 1000)} s ${machine} ${cause}`)
    const build = this.#installation === ROOT ? 'this build' : BASELINE
    console.log(`${this.#scenario.name}, ${build}: ${executed - CHUNKS * STEPS} s repeated [${reported.join(', ')}]`)
    return (CHUNKS * STEPS) / executed
  }

  async stop(): Promise<void> {
    for (const machine of this.#nodes.keys()) await this.#signalAll(machine, 'SIGKILL')
  }

  async #submit(): Promise<string> {
    const app = join(this.#dir, 'app')
    await cp(join(ROOT, 'test/bench/churn-app'), app, { recursive: true })
    if (this.#scenario.checkpoints && this.#installation === ROOT) {
      const manifest = JSON.parse(await readFile(join(app, 'manifest.json'), 'utf8')) as object
      const config = { platform_config: { checkpoint: { interval: CHECKPOINT_INTERVAL_S } } }
      await writeFile(join(app, 'manifest.json'), JSON.stringify({ ...manifest, ...config }))
    }
    const input = join(this.#dir, 'input')
    await writeFile(input, Array.from({ length: CHUNKS }, (_, chunk) => `${chunk}\n`).join(''))
    const options = `--replicas 1 --partitioner lines --param partitioner.count=1 --param app.steps=${STEPS} --detach`
    const args = ['job', 'run', '--app', app, '--input', input, '--assembler', 'concat', ...options.split(' ')]
    return (JSON.parse(await this.#cli(COORDINATOR, ...args)) as { id: string }).id
  }

  async #inject(machine: string, { kind, afterS, lastsS }: Fault): Promise<void> {
    await sleep(afterS * 1000)
    const cutsLink = kind === 'outage' || kind === 'sleep'
    if (cutsLink) await this.#internet.link(this.#host(machine), 'down')
    if (kind === 'sleep') await this.#signalAll(machine, 'SIGSTOP')
    if (kind === 'pause') await this.#cli(machine, 'node', 'pause', `${lastsS}s`)
    if (kind === 'kill') await this.#signalAll(machine, 'SIGKILL')
    if (kind === 'restart') await this.#nodes.get(machine)?.stop('SIGKILL')
    await sleep(lastsS * 1000)
    if (kind === 'sleep') await this.#signalAll(machine, 'SIGCONT')
    if (kind === 'kill' || kind === 'restart') await this.#launch(machine)
    if (cutsLink) await this.#internet.link(this.#host(machine), 'up')
  }

  /** Signals a node and all its descendants. */
  async #signalAll(machine: string, signal: NodeJS.Signals): Promise<void> {
    const node = this.#nodes.get(machine)?.process
    if (node?.pid === undefined || node.exitCode !== null || node.signalCode !== null) return
    const pids = [node.pid]
    const table = [...(await exec('ps', ['-eo', 'ppid=,pid='])).stdout.matchAll(/(\d+) +(\d+)/g)]
    for (const pid of pids) for (const [, parent, child] of table) if (Number(parent) === pid) pids.push(Number(child))
    // `kill` fails for processes that have ended meanwhile, and goes on with the others.
    await exec('sh', ['-c', `kill -s ${signal.slice(3)} "$@"`, 'sh', ...pids.map(String)]).catch(() => undefined)
  }

  async #launch(machine: string): Promise<StartedNode> {
    const role = machine === COORDINATOR ? COORDINATOR : 'worker'
    const args = ['--listen', '/ip4/0.0.0.0/tcp/4100', '--no-dht', '--no-containers', '--profile', 'local']
    if (role === 'worker') {
      const owner = this.#nodes.get(COORDINATOR)?.peerId ?? ''
      const address = `/ip4/11.22.33.${10 * (this.#index + 1)}/tcp/4100/p2p/${owner}`
      args.push('--peer', address, '--own', owner, '--slots', '1', '--name', machine)
    }
    const home = join(this.#dir, machine)
    const within = this.#internet.on(this.#host(machine))
    const node = await launch(within, role, home, args, environmentIn(home), mainOf(this.#installation))
    this.#nodes.set(machine, node)
    return node
  }

  async #cli(machine: string, ...args: readonly string[]): Promise<string> {
    const home = join(this.#dir, machine)
    const [command = '', ...within] = this.#internet.on(this.#host(machine))
    const line = [...within, process.execPath, mainOf(this.#installation), ...args, '--data', home, '--output', 'json']
    return (await exec(command, line, { cwd: this.#dir, env: environmentIn(home) })).stdout
  }

  #host(machine: string): string {
    return `${machine}-${this.#index}`
  }
}
