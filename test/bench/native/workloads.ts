import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createWriteStream, existsSync } from 'node:fs'
import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { availableParallelism, tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { type Cluster, startCluster, stopNodes } from '../../../src/cluster/cluster.ts'
import { CommandFolder, endOf } from '../../support/command.ts'
import { atMost, type Line, NotMeasured } from './lines.ts'

const run = promisify(execFile)

const CSV_BYTES = 150e6
const POINTS = 200
const IMAGES = 300

/** Sums a column by another: the same script runs under GNU parallel and as an app. */
const PER_KEY = `import json, os, sys
source = open(os.path.join(os.environ["TASK_DIR"], "data.bin")) if "TASK_DIR" in os.environ else sys.stdin
totals = {}
next(source)
for line in source:
    key, _, value = line.rstrip("\\n").split(",")
    totals[key] = totals.get(key, 0) + int(value)
out = open(os.path.join(os.environ["TASK_RESULTS_DIR"], "total.json"), "w") if "TASK_DIR" in os.environ else sys.stdout
json.dump(totals, out)
out.write("\\n")
`

const POINT = `import random, sys
chance = random.Random(int(sys.argv[1]))
inside = sum(chance.random() ** 2 + chance.random() ** 2 < 1 for _ in range(600_000))
print(sys.argv[1], 4 * inside / 600_000)
`

const DEBIAN_PYTHON = '/usr/bin/python3'

interface Cost {
  readonly wallS: number
  readonly cpuS: number
}

export async function sumTable(): Promise<readonly Line[]> {
  return await onCluster('parallel', async (folder, cores) => {
    const { dir } = folder
    await writeFile(join(dir, 'per-key.py'), PER_KEY)
    await writePythonApp(dir, 'per-key', PER_KEY)
    await writeTable(join(dir, 'table.csv'), CSV_BYTES)
    const perKey = ['job', 'run', '--app', 'per-key', '--partitioner', 'rows', '--assembler', 'sum']
    return await compare(folder, `Python group-by sum of a ${CSV_BYTES / 1e6} MB table`, {
      parallel: `parallel -j${cores} --pipepart --block 8M --header : -a table.csv python3 per-key.py >parts.json`,
      ours: [...perKey, '--input', 'table.csv', '--out', 'totals', '--overwrite']
    })
  })
}

export async function sweepPoints(): Promise<readonly Line[]> {
  return await onCluster('parallel', async (folder, cores) => {
    await writeFile(join(folder.dir, 'point.py'), POINT)
    return await compare(folder, `${POINTS}-point Python sweep`, {
      parallel: `parallel -j${cores} python3 point.py {} ::: $(seq ${POINTS}) >points.txt`,
      ours: ['map', '--', 'python3', 'point.py', '{}', ':::', ...numbers(POINTS)]
    })
  })
}

/** The same sweep with one container per point, using Debian's Python. */
export async function sweepInContainers(): Promise<readonly Line[]> {
  // approves the image's build
  process.env['NIGHTSHIFT_TRUSTED_FOLDERS'] = tmpdir()
  return await onCluster('parallel', async (folder, cores) => {
    const { dir } = folder
    await writeFile(join(dir, 'point.py'), POINT)
    await mkdir(join(dir, 'python'))
    await writeFile(join(dir, 'python', 'image.json'), '{"debian": ["python3-minimal"]}')
    const python = existsSync(DEBIAN_PYTHON) ? DEBIAN_PYTHON : 'python3'
    const [line] = await compare(
      folder,
      'the same sweep in containers',
      {
        parallel: `parallel -j${cores} ${python} point.py {} ::: $(seq ${POINTS}) >points.txt`,
        ours: ['map', '--image', './python', '--', 'python3', 'point.py', '{}', ':::', ...numbers(POINTS)]
      },
      1.25
    )
    return line === undefined ? [] : [line]
  })
}

export async function resizeImages(): Promise<readonly Line[]> {
  await requireProgram('identify', 'imagemagick')
  return await onCluster('parallel', async (folder, cores) => {
    const { dir } = folder
    await mkdir(join(dir, 'photos'))
    // Derive all images from one: generating each would take longer than the benchmark.
    await run('convert', ['-size', '1200x800', '-seed', '1', 'plasma:', 'first.png'], { cwd: dir })
    const others = `seq ${IMAGES} | parallel -j${cores} convert first.png -roll +{}+{} photos/{}.jpg`
    await run('sh', ['-c', others], { cwd: dir })
    const convert = ['convert', '{}', '-resize', '800', '{/.}.webp']
    return await compare(folder, `${IMAGES} images resized with ImageMagick`, {
      parallel: `parallel -j${cores} ${convert.join(' ')} ::: photos/*.jpg`,
      ours: ['map', '--overwrite', 'photos/*.jpg', '--', ...convert]
    })
  })
}

/** @throws NotMeasured naming the Debian package that brings a missing program */
export async function requireProgram(program: string, debianPackage = program): Promise<void> {
  await run('sh', ['-c', `command -v ${program}`]).catch(() => {
    throw new NotMeasured(`${program} is missing, "apt install ${debianPackage}" brings it`)
  })
}

/** Runs `work` in a temporary directory with a cluster of one worker per core. The nodes exit with this process. */
export async function onCluster<T>(
  program: string | undefined,
  work: (folder: CommandFolder, cores: number, cluster: Cluster) => Promise<T>
): Promise<T> {
  if (program !== undefined) await requireProgram(program)
  const folder = await CommandFolder.make()
  const workers = availableParallelism()
  const cluster = await startCluster({ dir: join(folder.dir, 'cluster'), workers, liars: 0, slow: 0, owned: true })
  try {
    return await work(folder, workers, cluster)
  } finally {
    await stopNodes([...cluster.workers, cluster.coordinator])
    await folder.remove()
  }
}

function numbers(count: number): readonly string[] {
  return Array.from({ length: count }, (_, i) => String(i + 1))
}

/** Alternates the two commands so that both see the same background load. The first round is a warm-up. */
async function compare(
  folder: CommandFolder,
  name: string,
  { parallel, ours }: { readonly parallel: string; readonly ours: readonly string[] },
  maxWallRatio = 1.15
): Promise<readonly Line[]> {
  const theirs: Cost[] = []
  const own: Cost[] = []
  for (let round = 0; round < 2; round++) {
    theirs.push(
      await costOf(() => spawn('sh', ['-c', parallel], { cwd: folder.dir, stdio: ['ignore', 'ignore', 'pipe'] }))
    )
    own.push(await costOf(() => folder.start(ours)))
  }
  const [first, second] = [best(theirs), best(own)]
  const line = (what: string, key: keyof Cost, goal: number): Line => {
    const ratio = second[key] / first[key]
    const seen = `${second[key].toFixed(1)} s to ${first[key].toFixed(1)} s: ${ratio.toFixed(2)}`
    return atMost(goal, '', what, ratio, seen)
  }
  return [
    line(`${name}, wall time relative to GNU parallel`, 'wallS', maxWallRatio),
    line('machine-wide CPU time, same comparison', 'cpuS', 1.2)
  ]
}

function best(costs: readonly Cost[]): Cost {
  return costs.reduce((a, b) => (b.wallS < a.wallS ? b : a))
}

/** Times a command. CPU time is machine-wide, because orphaned sandbox processes are not charged to any parent. */
async function costOf(start: () => ChildProcess): Promise<Cost> {
  const [before, startedAt] = [await busyS(), performance.now()]
  const { code, stderr } = await endOf(start())
  if (code !== 0) throw new Error(`it ended with ${String(code)}: ${stderr}`)
  return { wallS: (performance.now() - startedAt) / 1000, cpuS: (await busyS()) - before }
}

const TICKS_PER_SECOND = 100

/** Total busy time of all CPUs since boot. */
async function busyS(): Promise<number> {
  const [user = 0, nice = 0, system = 0] = (await readFile('/proc/stat', 'utf8')).split(/\s+/).slice(1, 4).map(Number)
  return (user + nice + system) / TICKS_PER_SECOND
}

/** Writes a host Python app to `dir/name`. */
export async function writePythonApp(dir: string, name: string, source: string): Promise<void> {
  const manifest = {
    name,
    version: '1.0',
    entrypoint: 'main.py',
    platform: 'host',
    platform_config: { programs: ['python3'] }
  }
  await mkdir(join(dir, name, 'app'), { recursive: true })
  await writeFile(join(dir, name, 'manifest.json'), JSON.stringify(manifest))
  await writeFile(join(dir, name, 'app', 'main.py'), source)
}

/** Writes a CSV table of at least `size` bytes. */
export async function writeTable(path: string, size: number): Promise<void> {
  const file = createWriteStream(path)
  file.write('key,name,value\n')
  for (let row = 0, bytes = 0; bytes < size;) {
    let text = ''
    for (let i = 0; i < 10_000; i++, row++) text += `k${(row * 7919) % 1000},customer number ${row},${row % 997}\n`
    bytes += text.length
    if (!file.write(text)) await once(file, 'drain')
  }
  file.end()
  await once(file, 'finish')
}
