import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { setTimeout as delay } from 'node:timers/promises'
import buildWhenChanged from '../support/build.ts'
import { UserMachines } from '../support/user-machines.ts'
import { median } from './measurement.ts'

/** scripts/test-python installs scikit-learn here. */
const TOOLS = 'node_modules/.cache/nightshift/python-tools'
const MIB = 1024 ** 2
const PARTS = { range, files, machines: secondMachine }

/** Commands on a machine that has none of the caller's files or programs, at 1 Gbit/s. Needs root. */
export async function benchView(wanted: readonly string[]): Promise<void> {
  if (!existsSync(TOOLS)) return console.log('view: not measured; run scripts/test-python first')
  buildWhenChanged()
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  try {
    await machines.output(`${machines.python} -m venv --without-pip venv`)
    const site = (await machines.output('echo ~/venv/lib/*/site-packages')).trim()
    execFileSync('sh', ['-c', `cp -a ${TOOLS}/lib/*/site-packages/. python/src/nightshift "$0"`, site])
    execFileSync('chown', ['-R', `--reference=${machines.path()}`, site])
    await machines.output(`venv/bin/python -c 'import sklearn.svm, nightshift._runner'`)
    for (const on of ['laptop', 'desktop'])
      onHost(machines, on, 'tc qdisc add dev eth root tbf rate 1gbit burst 1mb latency 20ms')
    for (const [name, part] of Object.entries(PARTS)) {
      if (wanted.length > 0 && !wanted.includes(name)) continue
      await part(machines)
      await machines.kill()
    }
  } finally {
    await machines.close()
  }
}

function onHost({ internet }: UserMachines, name: string, line: string): void {
  const [program = '', ...args] = [...internet.on(name), 'sh', '-c', line]
  execFileSync(program, args)
}

async function measure(machines: UserMachines, line: string): Promise<{ seconds: number; mib: number }> {
  const before = await machines.internet.received('desktop')
  const script = `. ~/venv/bin/activate; echo $EPOCHREALTIME; ${line} >/dev/null; echo $EPOCHREALTIME`
  const [start = NaN, end = NaN] = (await machines.output(script, { cwd: 'work' })).split('\n').map(Number)
  return { seconds: end - start, mib: ((await machines.internet.received('desktop')) - before) / MIB }
}

/** A new worker has an empty cache. */
async function onlyDesktop(machines: UserMachines): Promise<void> {
  await machines.kill('worker')
  await machines.joinDesktop('', { isBare: true })
}

async function range(machines: UserMachines): Promise<void> {
  await machines.up()
  await onlyDesktop(machines)
  await machines.output('truncate -s 2G large; echo >small', { cwd: 'work' })
  const line = (file: string): string => `nightshift map dd if={} bs=64K skip=16001 count=16 ::: ${file}`
  await measure(machines, line('small'))
  const { mib } = await measure(machines, line('large'))
  console.log(`1 MiB of a 2 GiB input: ${mib.toFixed(1)} MiB transferred (goal 8)`)
}

async function files(machines: UserMachines): Promise<void> {
  await machines.up()
  await onlyDesktop(machines)
  await machines.output('for d in {1..100}; do mkdir -p many/$d; seq 1000 | split -l 1 -a 3 - many/$d/; done')
  const [pid] = await machines.pids('coordinator')
  const api = await machines.internet.api('laptop', machines.path('.local/share/nightshift/coordinator'))
  const reading = measure(machines, `nightshift map 'cat {}/* | wc -l' ::: ~/many/*`)
  const waitsMs: number[] = []
  while ((await Promise.race([reading, delay(500)])) === undefined) {
    const askedAt = performance.now()
    await api.call('GET', '/v1/computing/commands/capacity')
    waitsMs.push(performance.now() - askedAt)
  }
  const peakMiB = Number(/VmHWM:\s*(\d+)/.exec(await readFile(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024
  console.log(
    `100,000 files in ${(await reading).seconds.toFixed(0)} s: coordinator ${peakMiB.toFixed(0)} MiB (goal 300)`
  )
  console.log(`    its API answers in ${median(waitsMs).toFixed(0)} ms, at worst ${Math.max(...waitsMs).toFixed(0)} ms`)
}

/** Each machine has one core, and the first also runs the client and the coordinator. */
async function secondMachine(machines: UserMachines): Promise<void> {
  const work = 'def work(n): open(f"out/{n}", "w").write(str(sum(i * i % 7 for i in range(12_000_000))))'
  const calls = 'import nightshift, job\nwith nightshift.Executor() as pool: list(pool.map(job.work, range(24)))'
  await machines.output(`echo '${work}' >job.py; echo '${calls}' >calls.py`, { cwd: 'work' })
  const lines = {
    commands: `nightshift map python -c 'import job; job.work({})' ::: {1..24}`,
    calls: 'python calls.py'
  }
  const secondsOf = async (line: string): Promise<number> =>
    (await measure(machines, `rm -rf out; mkdir out; taskset -c 0 ${line}`)).seconds
  await machines.up('taskset -c 0')
  const alone = [await secondsOf(lines.commands), await secondsOf(lines.calls)]
  await machines.joinDesktop('taskset -c 1', { isBare: true })
  for (const [index, [name, line]] of Object.entries(lines).entries()) {
    const [one = NaN, two] = [alone[index], await secondsOf(line)]
    const times = `one machine ${one.toFixed(1)} s, two ${two.toFixed(1)} s`
    console.log(`24 CPU-bound ${name} that write a file: ${times}: ${(one / two).toFixed(2)} times (goal 1.8)`)
  }
}
