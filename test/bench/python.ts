import { deepStrictEqual } from 'node:assert'
import { execFileSync, spawnSync } from 'node:child_process'
import { cp, readFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import buildWhenChanged from '../support/build.ts'
import { pythonPath } from '../support/python.ts'
import { UserMachines } from '../support/user-machines.ts'
import { type Measurement, printMeasurements } from './measurement.ts'
import { prepareOfflineRay } from './offline-ray.ts'

/** An unprivileged user must be able to run it. */
const PYTHON = process.env['NIGHTSHIFT_BENCH_PYTHON'] ?? pythonPath()
/** Ray has no build for the Python that the executor needs. */
const RAY_PYTHON = process.env['NIGHTSHIFT_BENCH_RAY_PYTHON'] ?? PYTHON
const WITH_PYTHON = `PATH=${dirname(PYTHON)}:$PATH`
const PACKAGES = ['cloudpickle', 'urllib3', 'distributed', 'sklearn']
const FIND_PACKAGES = 'import sys, importlib.util as util; assert all(map(util.find_spec, sys.argv[1:]))'
const PARTS = { calls, state, search, memory, machines: secondMachine }

type StateFigure = 'loaderSeconds' | 'tableSeconds' | 'tableWarmSeconds'
type Figures = Record<'perSecond' | 'roundTripMs' | 'seconds' | 'warmSeconds' | StateFigure, number> & {
  readonly scores?: readonly number[]
}

/** Compares the Python executor with Ray, Dask and joblib, without root and with the nodes up. */
export async function benchPython(wanted: readonly string[]): Promise<void> {
  if (spawnSync(PYTHON, ['-c', FIND_PACKAGES, ...PACKAGES]).status !== 0)
    return console.log(`Python: not measured; set NIGHTSHIFT_BENCH_PYTHON to Python 3.15 with ${PACKAGES.join(', ')}`)
  if (
    (wanted.length === 0 || wanted.includes('calls')) &&
    spawnSync(RAY_PYTHON, ['-c', FIND_PACKAGES, 'ray']).status !== 0
  )
    return console.log('Python: not measured; set NIGHTSHIFT_BENCH_RAY_PYTHON to a Python with ray')
  buildWhenChanged()
  const machines = await UserMachines.make()
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  try {
    await machines.output('mkdir work')
    await cp(new URL('python-calls.py', import.meta.url), machines.path('work/bench.py'))
    await cp(new URL('../../python/src/nightshift', import.meta.url), machines.path('work/nightshift'), {
      recursive: true
    })
    // as pip does; the user may not write there, so each interpreter would compile the package
    execFileSync(PYTHON, ['-m', 'compileall', '-q', machines.path('work/nightshift')])
    for (const [name, part] of Object.entries(PARTS)) {
      if (wanted.length > 0 && !wanted.includes(name)) continue
      await machines.up(part === secondMachine ? 'taskset -c 0' : '')
      printMeasurements(await part(machines))
      await machines.output('nightshift down')
    }
  } finally {
    await machines.close()
  }
}

async function measure(machines: UserMachines, args: string, prefix = ''): Promise<Figures> {
  const offline = await prepareOfflineRay(machines.path('.'))
  const script = `${offline.join(' ')} ${prefix} ${args === 'calls ray' ? RAY_PYTHON : PYTHON} bench.py ${args}`
  const { code, stdout, stderr } = await machines.run(script, { cwd: 'work' })
  if (code !== 0) throw new Error(`${args} failed: ${stderr}`)
  const figures = JSON.parse(stdout.trim().split('\n').at(-1) ?? '') as Figures
  console.error(`${stderr}${args}: ${JSON.stringify({ ...figures, scores: undefined })}`)
  return figures
}

async function calls(machines: UserMachines): Promise<Measurement[]> {
  const of = async (system: string): Promise<Figures> => await measure(machines, `calls ${system}`)
  const [pool, ray, dask, own] = [await of('pool'), await of('ray'), await of('dask'), await of('nightshift')]
  return [
    {
      name: 'no-op calls, each with its own submit',
      value: `${own.perSecond.toFixed(0)}/s`,
      baseline: `Ray ${ray.perSecond.toFixed(0)}/s (process pool ${pool.perSecond.toFixed(0)}/s)`,
      ratio: own.perSecond / ray.perSecond,
      goal: 4
    },
    {
      name: 'median round trip',
      value: `${own.roundTripMs.toFixed(2)} ms`,
      baseline: `Ray ${ray.roundTripMs.toFixed(2)} ms (Dask ${dask.roundTripMs.toFixed(2)} ms)`,
      ratio: ray.roundTripMs / own.roundTripMs,
      goal: 1
    }
  ]
}

async function state(machines: UserMachines): Promise<Measurement[]> {
  const [pool, own] = [await measure(machines, 'state pool'), await measure(machines, 'state nightshift')]
  const row = (name: string, figure: StateFigure): Measurement => ({
    name,
    value: `${own[figure].toFixed(2)} s`,
    baseline: `process pool ${pool[figure].toFixed(2)} s`,
    ratio: pool[figure] / own[figure],
    goal: 1 / 1.5
  })
  return [
    row('60 calls with a cached 1 s loader', 'loaderSeconds'),
    row('200 calls with a global of 100,000 entries', 'tableSeconds'),
    row('200 more such calls', 'tableWarmSeconds')
  ]
}

function speedup(name: string, own: Figures, loky: Figures, goal: number): Measurement {
  deepStrictEqual(own.scores, loky.scores)
  const [value, baseline] = [`${own.seconds.toFixed(1)} s`, `joblib's default ${loky.seconds.toFixed(1)} s`]
  return { name, value, baseline, ratio: loky.seconds / own.seconds, goal }
}

async function search(machines: UserMachines): Promise<Measurement[]> {
  const loky = await measure(machines, 'search loky')
  return [speedup('grid search on one machine', await measure(machines, 'search nightshift'), loky, 1 / 1.1)]
}

/** Each machine has one core, and the first also runs the client and the coordinator. */
async function secondMachine(machines: UserMachines): Promise<Measurement[]> {
  await machines.joinDesktop(`${WITH_PYTHON} taskset -c 1`)
  const loky = await measure(machines, 'search loky', 'taskset -c 0')
  const own = await measure(machines, 'search nightshift', 'taskset -c 0')
  const ceiling = await measure(machines, 'search loky', 'taskset -c 0,1')
  const ratios = ({ seconds, warmSeconds }: Figures): string =>
    `cold ${(loky.seconds / seconds).toFixed(2)}, warm ${(loky.warmSeconds / warmSeconds).toFixed(2)}`
  console.log(`ceiling (joblib's default on both cores over one): ${ratios(ceiling)}\ntwo machines: ${ratios(own)}`)
  return [speedup('grid search on two machines', own, loky, 1.8)]
}

async function memory(machines: UserMachines): Promise<Measurement[]> {
  const [pid] = await machines.pids('coordinator')
  const peakMiB = async (count: number): Promise<number> => {
    await measure(machines, `stream ${count}`)
    return Number(/VmHWM:\s*(\d+)/.exec(await readFile(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024
  }
  const [few, many] = [await peakMiB(100_000), await peakMiB(1_000_000)]
  const [value, baseline] = [`${many.toFixed(0)} MiB`, `${few.toFixed(0)} MiB with 100,000`]
  return [{ name: 'peak coordinator memory with 1,000,000 calls', value, baseline, ratio: few / many, goal: 0.9 }]
}
