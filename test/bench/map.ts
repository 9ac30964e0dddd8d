import { readFile } from 'node:fs/promises'
import buildWhenChanged from '../support/build.ts'
import { UserMachines } from '../support/user-machines.ts'
import { median, ROUNDS } from './measurement.ts'

/** A command that takes one input as its last argument. */
interface Workload {
  readonly title: string
  /** prints the inputs */
  readonly setup: string
  readonly command: string
  /** after each run: fails unless the work was done, and removes its results */
  readonly check?: string
  readonly goals: Goals
  readonly inPlaceGoals?: Goals
}

const PEERS = ['parallel', 'xargs', 'HyperQueue'] as const
/** Wall time relative to peers. */
type Goals = Partial<Record<(typeof PEERS)[number], number>>

const gzipOf = (count: number): Workload => ({
  title: `${count} small files, \`gzip -k\``,
  setup: `mkdir in; seq ${count * 200} | split -l 200 -a 5 -d - in/; printf '%s\\n' in/*`,
  command: 'gzip -k',
  check: `[ $(find in -name '*.gz' -print -delete | wc -l) = ${count} ]`,
  goals: { xargs: 2.5, HyperQueue: 0.7 },
  inPlaceGoals: { parallel: 0.4 }
})

const PYTHON: Workload = {
  title: '24 CPU-bound Python runs',
  setup: `echo 'print(sum(i * i % 7 for i in range(6_000_000)))' >work.py; seq 24`,
  command: 'python3 work.py',
  goals: { parallel: 1.05 }
}

const WORKLOADS: Readonly<Record<string, Workload>> = {
  echo: { title: 'one `echo`', setup: 'echo a', command: 'echo', goals: { parallel: 1.5 } },
  gzip: gzipOf(3000),
  md5: {
    title: '1 GiB in 4 files, `md5sum`',
    setup: 'for i in 1 2 3 4; do yes $i | head -c 256M >$i.bin; echo $i.bin; done',
    command: 'md5sum',
    goals: { parallel: 1.4 }
  },
  skew: {
    title: '60 quick commands, then 8 of 2 s',
    setup: 'yes 0 | head -60; yes 2 | head -8',
    command: 'sleep',
    goals: { parallel: 1.1 }
  },
  python: PYTHON,
  true: { title: '5000 × `true`', setup: 'seq 5000', command: 'true', goals: { xargs: 1.5 } }
}

/** A Python with the package `hyperqueue`, which an unprivileged user can run. */
const HYPERQUEUE_PYTHON = process.env['NIGHTSHIFT_BENCH_PYTHON'] ?? 'python3'

/**
 * Prints the speed of `map` beside its peers, with default options, without root, and with the nodes up.
 * @param wanted names of workloads, `scale` or `machines`; default: all
 */
export async function benchMap(wanted: readonly string[]): Promise<void> {
  const all = [...Object.keys(WORKLOADS), 'scale', 'machines']
  if (wanted.some(name => !all.includes(name))) throw new Error(`choose among: ${all.join(', ')}`)
  buildWhenChanged()
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  try {
    await machines.up()
    await machines.output('nightshift map true ::: 1 2; parallel --will-cite true ::: 1', { cwd: 'warm-up' })
    console.log('| work | GNU parallel | `xargs -P` | HyperQueue | `map` | ratio (goal) |')
    console.log('|---|---|---|---|---|---|')
    for (const name of all.filter(name => wanted.length === 0 || wanted.includes(name))) {
      const workload = WORKLOADS[name]
      if (workload !== undefined) await compare(machines, workload)
      else await (name === 'scale' ? scale(machines) : secondMachine(machines))
    }
  } finally {
    await machines.close()
  }
}

async function prepare(machines: UserMachines, { setup }: Workload): Promise<void> {
  await machines.output(`rm -rf work; mkdir work; cd work; { ${setup}; } >../inputs; sync -f .`)
}

async function secondsOf(machines: UserMachines, runner: string, { command, check = '' }: Workload): Promise<number> {
  const script = `echo $EPOCHREALTIME; ${runner} ${command} <../inputs >../printed; echo $EPOCHREALTIME; ${check}`
  const [start = NaN, end = NaN] = (await machines.output(script, { cwd: 'work' })).split('\n').map(Number)
  return end - start
}

/** Without the start of its client and cluster. NaN where it is not installed. */
async function hyperQueueSeconds(machines: UserMachines, workload: Workload): Promise<number> {
  if ((await machines.run(`${HYPERQUEUE_PYTHON} -c 'import hyperqueue'`)).code !== 0) return NaN
  const source = await readFile(new URL('hyperqueue-map.py', import.meta.url), 'utf8')
  await secondsOf(machines, `${HYPERQUEUE_PYTHON} -c '${source}'`, workload)
  return Number(await machines.output('tail -1 printed'))
}

const seconds = (value = NaN): string => (Number.isNaN(value) ? 'not installed' : `${value.toFixed(2)} s`)

async function compare(machines: UserMachines, workload: Workload): Promise<void> {
  const { title, goals, inPlaceGoals } = workload
  await prepare(machines, workload)
  const rounds: number[][] = []
  for (let round = 0; round < ROUNDS; round++)
    rounds.push([
      await secondsOf(machines, 'parallel --will-cite', workload),
      await secondsOf(machines, 'xargs -n1 -P$(nproc)', workload),
      await hyperQueueSeconds(machines, workload),
      await secondsOf(machines, 'nightshift map', workload),
      inPlaceGoals === undefined ? NaN : await secondsOf(machines, 'nightshift map --in-place', workload)
    ])
  const column = (i: number): number => median(rounds.map(round => round[i] ?? NaN))
  const printRow = (name: string, own: number, limits: Goals): void => {
    const ratios = PEERS.flatMap((peer, i) => {
      const [ratio, limit] = [column(own) / column(i), limits[peer]]
      return limit === undefined ? [] : `${ratio.toFixed(2)} × ${peer} (${limit}${ratio > limit ? ', **missed**' : ''})`
    })
    const times = [0, 1, 2, own].map(i => seconds(column(i))).join(' | ')
    console.log(`| ${name} | ${times} | ${ratios.join('; ')} |`)
  }
  printRow(title, 3, goals)
  if (inPlaceGoals !== undefined) printRow('the same with `--in-place`', 4, inPlaceGoals)
}

async function scale(machines: UserMachines): Promise<void> {
  const msPerFile = async (count: number): Promise<number> => {
    await prepare(machines, gzipOf(count))
    return (1000 * (await secondsOf(machines, 'nightshift map', gzipOf(count)))) / count
  }
  const peakMiB = { map: 0, coordinator: 0, worker: 0 }
  const sample = async (): Promise<void> => {
    for (const name of ['map', 'coordinator', 'worker'] as const)
      for (const pid of await machines.pids(name)) {
        const status = await readFile(`/proc/${pid}/status`, 'utf8').catch(() => '')
        peakMiB[name] = Math.max(peakMiB[name], Math.round(Number(/VmHWM:\s*(\d+)/.exec(status)?.[1] ?? 0) / 1024))
      }
  }
  const timer = setInterval(() => void sample(), 3000).unref()
  const [few, many] = [await msPerFile(3000), await msPerFile(30_000)]
  clearInterval(timer)
  console.log(`\n30000 files: ${many.toFixed(2)} ms each, ${(many / few).toFixed(2)} times that of 3000 (goal 1.2)`)
  console.log('peak resident MiB (goal 400):', peakMiB)
}

/** Each machine has one core, and the first also runs the client and the coordinator. */
async function secondMachine(machines: UserMachines): Promise<void> {
  await machines.output('nightshift down')
  await machines.up('taskset -c 0')
  await prepare(machines, PYTHON)
  const alone = await secondsOf(machines, 'taskset -c 0 nightshift map', PYTHON)
  await machines.joinDesktop('taskset -c 1')
  const both = await secondsOf(machines, 'taskset -c 0 nightshift map', PYTHON)
  console.log(`\none machine ${seconds(alone)}, two ${seconds(both)}: ${(alone / both).toFixed(2)} times (goal 1.8)`)
}
