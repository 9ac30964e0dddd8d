import assert from 'node:assert/strict'
import { mkdir, mkdtemp, readdir, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import buildWhenChanged from '../support/build.ts'
import { builtRelease, exec, LAST_RELEASE, ROOT } from '../upgrade/releases.ts'
import type { Comparison } from '../../src/model/comparison.ts'
import { UserMachines } from '../support/user-machines.ts'
import { VolunteerPool } from '../support/volunteers.ts'
import { benchLongTasks } from './long-tasks.ts'

const SEEDS = '--partitioner lines --param partitioner.count=1 --input seeds.txt --confidence 99'
const ROUNDS = 5
const COMPARATOR = 'dist/engines/programs/compare.js'
const NUMPY = ['/usr/bin/python3', join(ROOT, 'test/bench/compare.py')]

/** `npm run bench volunteers [pool|release|compare|long] [CHUNKS]` */
export async function benchVolunteers([part, chunks = '400']: readonly string[]): Promise<void> {
  buildWhenChanged()
  if (part === undefined || part === 'pool') {
    console.log('goals: nobody struck or unpaid; once proven, 1.15 runs per chunk and 5 % of them on the coordinator')
    await withPool(ROOT, chunks, async pool => {
      await report('first job', pool)
      await report('proven', pool)
      await pool.machines.output('echo "# a comment" >>ensemble/app/main.py')
      await report('after an edit', pool)
    })
  }
  if (part === undefined || part === 'release')
    await withPool(
      await builtRelease(LAST_RELEASE.commit),
      chunks,
      async pool => await report('last release, first job', pool)
    )
  if (part === 'long') await benchLongTasks()
  if (part === undefined || part === 'compare')
    for (const name of ['array.npy', 'table.csv'])
      for (const megabytes of [25, 100]) await timeComparison(name, megabytes)
}

async function withPool(
  installation: string,
  chunks: string,
  use: (pool: VolunteerPool) => Promise<void>
): Promise<void> {
  const machines = await UserMachines.make({ installation })
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void machines.kill())
  try {
    const pool = await VolunteerPool.start(machines)
    await pool.add(['native', 'native', 'haswell', 'nehalem'])
    await pool.install('test/support/ensemble')
    await machines.output(`seq ${chunks} >seeds.txt`)
    await use(pool)
  } finally {
    await machines.close()
  }
}

async function report(title: string, pool: VolunteerPool): Promise<void> {
  const before = await pool.earnings()
  const { executions, referenceRuns, chunks } = await pool.run('ensemble', SEEDS)
  const unpaid = (await pool.earnings()).filter((earned, i) => earned === before[i]).length
  const struck = (await pool.workers()).filter(({ strikes }) => strikes > 0).length
  console.log(
    `${title}: ${struck} struck, ${unpaid} unpaid, ${(executions / chunks.total).toFixed(3)} runs per chunk, ` +
      `${((100 * referenceRuns) / executions).toFixed(1)} % on the coordinator`
  )
}

/** Runs whole processes in turns, since the machine's speed drifts, and returns the median run of each. */
async function measure(commands: readonly (readonly string[])[], env: NodeJS.ProcessEnv) {
  const runs = commands.map((): number[][] => [])
  for (let round = 0; round < ROUNDS; round++)
    for (const [i, command] of commands.entries())
      runs[i]?.push((await exec('time', ['-f', '%e %M', ...command], { env })).stderr.split(' ').map(Number))
  return runs.map(all => {
    const [seconds = NaN, kib = NaN] = all.toSorted(([a = 0], [b = 0]) => a - b)[(ROUNDS - 1) / 2] ?? []
    return { seconds, text: `${seconds} s, ${Math.round(kib / 1024)} MiB` }
  })
}

async function timeComparison(name: string, megabytes: number): Promise<void> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  try {
    const dirs = { FIRST_RESULT_DIR: join(dir, 'a'), SECOND_RESULT_DIR: join(dir, 'b'), OUTPUT_DIR: join(dir, 'out') }
    for (const path of Object.values(dirs)) await mkdir(path)
    const PYTHONPATH = join(ROOT, 'node_modules/.cache/nightshift/image-tools')
    const env = { ...process.env, ...dirs, PYTHONPATH, COMPARE_SETTINGS: '{"rules":{}}' }
    const files = [join(dir, 'a', name), join(dir, 'b', name)]
    await exec('env', [...NUMPY, 'write', ...files, String(megabytes)], { env })
    const comparators = [await builtRelease(LAST_RELEASE.commit), ROOT].map(root => [
      process.execPath,
      join(root, COMPARATOR)
    ])
    const [released, ours, numpy] = await measure([...comparators, [...NUMPY, 'compare', ...files]], env)
    assert(released && ours && numpy)
    const answer = await readFile(join(dirs.OUTPUT_DIR, ...(await readdir(dirs.OUTPUT_DIR))), 'utf8')
    if ((JSON.parse(answer) as Comparison).largest.length > 0) throw new Error(`noise was rejected: ${answer}`)
    const ratio = (ours.seconds / numpy.seconds).toFixed(2)
    console.log(
      `${name} of ${megabytes} MB: ${ours.text}; last release ${released.text}; numpy ${numpy.text}; ratio ${ratio} (goal 3)`
    )
  } finally {
    await rm(dir, { recursive: true })
  }
}
