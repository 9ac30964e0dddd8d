import { execFileSync } from 'node:child_process'
import { cpSync, writeFileSync } from 'node:fs'
import { archiveOf, busyboxLayer, makeImage } from '../../containers/support/image.ts'
import buildWhenChanged from '../../support/build.ts'
import { UserMachines } from '../../support/user-machines.ts'
import { median, ROUNDS } from '../measurement.ts'
import { CACHE, Testbed, type TimedRun } from '../transfer/testbed.ts'
import { timeImageBuild } from './image-build.ts'
import { type Row, ROWS } from './rows.ts'

/** A Python with the package `hyperqueue`, which an unprivileged user can run. */
const HYPERQUEUE_PYTHON = process.env['NIGHTSHIFT_BENCH_PYTHON'] ?? 'python3'
const SIZES = ['small', 'large']

/**
 * Times everything that users call, on new nodes, beside the fastest peer or the bare work. Needs root.
 * @param wanted names of rows, each with an optional `:small` or `:large`; default: all
 */
export async function benchTable(wanted: readonly string[]): Promise<void> {
  const names = [...Object.keys(ROWS), 'build']
  const unknown = wanted.find(name => !names.includes(name.split(':')[0] ?? ''))
  if (unknown !== undefined) throw new Error(`there is no row ${unknown}; choose of ${names.join(', ')}`)
  const sizesOf = (name: string): readonly string[] =>
    SIZES.filter(size => wanted.length === 0 || wanted.includes(name) || wanted.includes(`${name}:${size}`))
  buildWhenChanged()
  const bed = new Testbed(await UserMachines.make())
  // the nodes are daemons, which a signal to this process does not reach
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void bed.machines.kill())
  try {
    await bed.startSsh()
    await installFiles(bed.machines)
    console.log('| work | input | Nightshift | peer | ratio (goal) | CPU of coordinator; worker |')
    console.log('|---|---|---|---|---|---|')
    for (const [name, row] of Object.entries(ROWS))
      for (const size of sizesOf(name)) {
        const measured = measure(bed, row, row.sizes[SIZES.indexOf(size)] ?? 0)
        console.log(await measured.catch((error: unknown) => failed(row, error)))
      }
    for (const size of sizesOf('build')) console.log(measureImageBuild(size))
  } finally {
    await bed.close()
  }
}

function ratioText(ratio: number, goal: number): string {
  return `${ratio > goal ? `**${ratio.toFixed(2)}**` : ratio.toFixed(2)} (${goal})`
}

function measureImageBuild(size: string): string {
  const { input, ours, theirs } = timeImageBuild(size)
  const peer = `\`pip\` and \`tar -z\` ${theirs.toFixed(2)} s`
  return `| \`image build\` | ${input} | ${ours.toFixed(2)} s | ${peer} | ${ratioText(ours / theirs, 2)} | |`
}

function failed({ title }: Row, error: unknown): string {
  process.exitCode = 1
  console.error(error)
  return `| ${title} | | failed | | | |`
}

async function installFiles(machines: UserMachines): Promise<void> {
  const files = machines.path('files')
  cpSync(new URL('files', import.meta.url), files, { recursive: true })
  cpSync(new URL('../hyperqueue-map.py', import.meta.url), machines.path('hyperqueue-map.py'))
  const source = `${files}/count-wasm/app/main`
  execFileSync('clang', ['--target=wasm32-wasi', '--sysroot=/usr', '-O2', '-o', `${source}.wasm`, `${source}.c`])
  const image = await archiveOf(makeImage([await busyboxLayer()]), 'localhost/busybox:bench')
  writeFileSync(machines.path('busybox.tar'), image)
  const site = machines.path('site')
  cpSync(`${CACHE}/executor-deps`, site, { recursive: true })
  cpSync('python/src/nightshift', `${site}/nightshift`, { recursive: true })
  execFileSync('chown', ['-R', `--reference=${machines.path()}`, files, site])
  // as pip does
  await machines.output(`${machines.python} -m compileall -q site`)
}

async function measure(bed: Testbed, row: Row, size: number): Promise<string> {
  const { machines } = bed
  const variables = `export N=${size} PYTHON=${machines.python} PYTHONPATH=~/site HYPERQUEUE_PYTHON=${HYPERQUEUE_PYTHON}
    export NIGHTSHIFT_TRUSTED_FOLDERS=~/work`
  const time = async (script: string) => await bed.time(`${variables}\n${script}`)
  await machines.output('rm -rf work; cp -r files work')
  await time(row.setup)
  const ours: TimedRun[] = []
  const peers = Object.entries(row.peers).map(([name, [script, goal]]) => ({
    name,
    script,
    goal,
    times: [] as number[]
  }))
  for (let round = 0; round < ROUNDS; round++) {
    await startNewNodes(machines, row)
    await time(`rm -rf out theirs; mkdir theirs\n${row.prepare ?? 'true'}`)
    ours.push(await time(`(${row.ours}) >ours.txt`))
    for (const { script, times } of peers) {
      const { seconds } = await time(`rm -f reported; (${script}) >theirs.txt`)
      // a peer may leave out its own start
      times.push(Number((await time('[ ! -e reported ] || tail -1 reported')).stdout) || seconds)
    }
    await time(row.check)
  }
  const seconds = median(ours.map(run => run.seconds))
  const ratios = peers.map(({ times, goal }) => ratioText(seconds / median(times), goal))
  const cpu = (['coordinator', 'worker'] as const).map(
    node => `${median(ours.map(run => run[node].cpuS)).toFixed(2)} s`
  )
  const cells = [
    row.title,
    `${size.toLocaleString('en')} ${row.unit}`,
    `${seconds.toFixed(2)} s`,
    peers.map(({ name, times }) => `${name} ${median(times).toFixed(2)} s`).join('; '),
    ratios.join('; '),
    row.nodes === 'none' ? '' : cpu.join('; ')
  ]
  return `| ${cells.join(' | ')} |`
}

/** The caches of compiled code stay, as after any first use. */
async function startNewNodes(machines: UserMachines, { nodes }: Row): Promise<void> {
  await machines.kill()
  for (const on of ['laptop', 'desktop'] as const) await machines.output('rm -rf .local', { on })
  if (nodes === undefined) await machines.up()
  if (nodes !== 'remote') return
  await machines.output('nightshift up --no-worker')
  await machines.joinDesktop()
}
