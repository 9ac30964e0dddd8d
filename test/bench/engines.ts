import { execFile } from 'node:child_process'
import { createWriteStream } from 'node:fs'
import { mkdir, mkdtemp, readdir, rm, stat, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { engineLimits, runEngineProgram } from '../../src/coordinator/io/run-engine.ts'
import { builtinEngines } from '../../src/data/engines/engines.ts'
import { DUCKDB_MEMORY_MB } from '../../src/data/engines/programs/tables/database.ts'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { detectIsolation } from '../../src/runtime/sandbox/isolation.ts'
import type { Executor, InputFile } from '../../src/model/task.ts'
import { benchEngineMemory } from './engine-memory.ts'
import type { Measurement } from './measurement.ts'
import { benchLogs, rowsOf } from './text-engines.ts'

const run = promisify(execFile)
const PACKAGES = fileURLToPath(new URL('../../node_modules', import.meta.url))

/** An engine may use 1.3 times the CPU time of its underlying tool. */
const GOAL = 1 / 1.3
const MIB = 1024 ** 2
/** Independent of input size. */
const MAX_MIB = 1024
/** The sandbox kills a sort above this. The peak that it reports can include the page cache. */
const MAX_SORT_MIB = 512
/** The memory limit of plain DuckDB where it splits a table. */
const BASELINE_MB = 600
const MAX_SILENCE_CPU_S = 5

interface ResourceUsage {
  readonly cpuSeconds: number
  readonly peakMiB: number
}

interface Outcome extends ResourceUsage {
  /** Output directory. */
  readonly dir: string
}

/** NIGHTSHIFT_BENCH_ONLY is a pattern for the groups to run, such as `tables|memory: range`. */
const isWanted = (name: string): boolean => new RegExp(process.env['NIGHTSHIFT_BENCH_ONLY'] ?? '').test(name)

/** Compares the CPU time of sandboxed engines with their underlying tools on the same input. */
export async function benchEngines(): Promise<readonly Measurement[]> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-bench-'))
  const executor = await createHostExecutor({ isolation: await detectIsolation(), slots: 1 })
  try {
    const measurements: Measurement[] = []
    const logs = async (): Promise<readonly Measurement[]> => await benchLogs(dir, TABLE_BYTES)
    for (const [name, bench] of Object.entries({ tables, logs, images, media, video }))
      if (isWanted(name)) measurements.push(...(await bench(executor, dir)))
    return [...measurements, ...(await benchEngineMemory(dir, TABLE_BYTES, isWanted))]
  } finally {
    await executor.close()
    await rm(dir, { recursive: true, force: true })
  }
}

/** Runs an engine as a coordinator does, and keeps what it writes. */
async function engine(
  executor: Executor,
  dir: string,
  [kind, name]: readonly ['partitioner' | 'assembler', string],
  params: Record<string, unknown>,
  files: readonly string[]
): Promise<Outcome> {
  const found = builtinEngines[kind](name)
  if (found === undefined || !('program' in found)) throw new Error(`${name} is no program`)
  const output = await mkdtemp(join(dir, `${name}-`))
  const inputs: readonly InputFile[] = await Promise.all(
    files.map(async (hostPath, i) => ({
      path: `${i}-${hostPath.split('/').at(-1)}`,
      size: (await stat(hostPath)).size,
      content: { hostPath }
    }))
  )
  const index = Buffer.from(
    JSON.stringify({
      chunks: Object.fromEntries(inputs.map(({ path }, i) => [i, [path]])),
      files: Object.fromEntries(inputs.map(({ path }, i) => [path, { chunk: i, path }]))
    })
  )
  const usage = await runEngineProgram(
    { executors: new Map([['host', executor]]) },
    {
      id: `bench-${name}`,
      engine: found,
      env: { kind, params, jobId: 'j-bench', taskId: 't-bench' },
      input: { directory: kind === 'partitioner' ? 'SOURCE_DIR' : 'TASK_RESULTS_DIR', files: inputs },
      ...(kind === 'partitioner'
        ? {}
        : { extraFiles: { RESULTS_INDEX: { path: 'index.json', size: index.length, content: index } } }),
      limits: { ...engineLimits(3600), memoryMiB: name === 'sorted' ? MAX_SORT_MIB : MAX_MIB },
      signal: new AbortController().signal,
      collect: async ({ path, data }) => {
        await pipeline(Readable.from(data), createWriteStream(join(output, path)))
      }
    }
  )
  return { dir: output, cpuSeconds: usage.cpuMs / 1000, peakMiB: usage.peakMemoryBytes / MIB }
}

/** Runs a Node script with the same packages and returns its resource usage. */
async function directly(dir: string, script: string): Promise<ResourceUsage> {
  const file = join(dir, 'direct.cjs')
  const report =
    'const u = process.resourceUsage(); console.log(JSON.stringify({ cpuSeconds: ' +
    '(u.userCPUTime + u.systemCPUTime) / 1e6, peakMiB: u.maxRSS / 1024 }))'
  await writeFile(file, `(async () => { ${script}; ${report}; process.exit(0) })()`)
  const { stdout } = await run(process.execPath, [file], { env: { ...process.env, NODE_PATH: PACKAGES } })
  return JSON.parse(stdout) as ResourceUsage
}

/** Reports an engine's CPU time relative to its tool, and its peak memory. */
function measurements(name: string, own: ResourceUsage, tool: ResourceUsage): readonly Measurement[] {
  const formatUsage = ({ cpuSeconds, peakMiB }: ResourceUsage): string =>
    `${cpuSeconds.toFixed(1)} s CPU, ${peakMiB.toFixed(0)} MiB`
  return [
    { name, value: formatUsage(own), baseline: formatUsage(tool), ratio: tool.cpuSeconds / own.cpuSeconds, goal: GOAL },
    atMost(`${name}, memory`, own.peakMiB, MAX_MIB, 'MiB')
  ]
}

function atMost(name: string, seen: number, max: number, unit: string): Measurement {
  return { name, value: `${seen.toFixed(1)} ${unit}`, baseline: `at most ${max}`, ratio: max / seen, goal: 1 }
}

const TABLE_MB = Number(process.env['NIGHTSHIFT_BENCH_MB'] ?? 1000)
const TABLE_BYTES = TABLE_MB * 1e6

async function tables(executor: Executor, dir: string): Promise<readonly Measurement[]> {
  const table = join(dir, 'table.csv')
  await pipeline(Readable.from(rowsOf(TABLE_BYTES)), createWriteStream(table))
  const duckdb = async (sql: string, mb = BASELINE_MB): Promise<ResourceUsage> =>
    await directly(
      dir,
      `const { DuckDBInstance } = require('@duckdb/node-api'); ` +
        `const db = await (await DuckDBInstance.create(':memory:', { threads: '1', memory_limit: '${mb}MB', ` +
        `temp_directory: ${JSON.stringify(join(dir, 'duck'))} })).connect(); await db.run(${JSON.stringify(sql)})`
    )
  const cut = await engine(executor, dir, ['partitioner', 'range'], { column: 'day', every: 'month' }, [table])
  const byFormat = { column: 'day', every: 'month', format: '%Y-%m-%d' }
  const interpreted = await engine(executor, dir, ['partitioner', 'range'], byFormat, [table])
  const parts = join(dir, 'direct')
  const cutDirectly = await duckdb(
    `copy (select *, month(day) as part from '${table}') to '${parts}' (format csv, header, partition_by (part))`
  )
  const chunks = (await readdir(cut.dir)).map(name => join(cut.dir, name))
  const results = join(dir, 'results')
  await mkdir(results)
  const named = await Promise.all(
    chunks.map(async (path, i) => {
      await run('ln', [path, join(results, `${i}.csv`)])
      return join(results, `${i}.csv`)
    })
  )
  const sorted = await engine(executor, dir, ['assembler', 'sorted'], { by: ['place', 'id'] }, named)
  const sortedDirectly = await duckdb(
    `copy (select * from read_csv('${results}/*.csv') order by place, id) to '${join(dir, 'sorted.csv')}' (header)`,
    DUCKDB_MEMORY_MB.sort
  )
  return [
    ...measurements(`range: ${TABLE_MB} MB table split by month`, cut, cutDirectly),
    ...measurements('range: the same with a date format', interpreted, cutDirectly),
    ...measurements('sorted: sort and merge of the parts', sorted, sortedDirectly)
  ]
}

async function images(executor: Executor, dir: string): Promise<readonly Measurement[]> {
  const picture = join(dir, 'large.png')
  await directly(
    dir,
    'const [side, row] = [9000, 27000]; const raw = Buffer.alloc(side * row); ' +
      'for (let i = 0; i < 2 * row; i++) raw[i] = (i * i) % 251; for (let y = 2; y < side; ' +
      `y++) raw.copy(raw, y * row, (y * 7) % row, ((y * 7) % row) + row); await require('sharp')(raw, { raw: ` +
      `{ width: side, height: side, channels: 3 } }).png({ compressionLevel: 1 }).toFile(${JSON.stringify(picture)})`
  )
  const cut = await engine(executor, dir, ['partitioner', 'tiles'], { size: 512, overlap: 16 }, [picture])
  const cutDirectly = await directly(
    dir,
    `const sharp = require('sharp'); sharp.concurrency(1); ` +
      `await sharp(${JSON.stringify(picture)}).png({ compressionLevel: 3 }).tile({ size: ` +
      `512, overlap: 16, layout: 'dz', depth: 'one' }).toFile(${JSON.stringify(join(dir, 'tiles.dz'))})`
  )
  return measurements('tiles: 81-megapixel image', cut, cutDirectly)
}

async function media(executor: Executor, dir: string): Promise<readonly Measurement[]> {
  const talk = join(dir, 'talk.wav')
  const pauses = "volume='if(lt(mod(t,7),6),1,0)':eval=frame"
  await run('ffmpeg', ['-v', 'error', '-f', 'lavfi', '-i', 'sine=duration=3600:sample_rate=16000', '-af', pauses, talk])
  const cut = await engine(executor, dir, ['partitioner', 'audio-silence'], { every: 60 }, [talk])
  const found = await ffmpeg('-i', talk, '-af', 'silencedetect=noise=-35dB:d=0.5', '-f', 'null', '-')
  const pieces = ['-f', 'segment', '-segment_time', '60', '-segment_format', 'wav', join(dir, 'piece%d')]
  const copied = await ffmpeg('-i', talk, '-map', '0:a', '-c', 'copy', ...pieces)
  const tool = { cpuSeconds: found.cpuSeconds + copied.cpuSeconds, peakMiB: Math.max(found.peakMiB, copied.peakMiB) }
  const name = 'audio-silence: 60-minute recording'
  return [...measurements(name, cut, tool), atMost(`${name}, CPU time`, cut.cpuSeconds, MAX_SILENCE_CPU_S, 's')]
}

async function video(executor: Executor, dir: string): Promise<readonly Measurement[]> {
  const [clip, film] = [join(dir, 'clip.mp4'), join(dir, 'film.mp4')]
  const sources = ['testsrc2=d=2:s=1280x720:r=30', 'sine=d=2:r=48000'].flatMap(source => ['-f', 'lavfi', '-i', source])
  await ffmpeg(...sources, '-c:v', 'libx264', '-preset', 'superfast', '-b:v', '4M', clip)
  await ffmpeg('-stream_loop', '299', '-i', clip, '-c', 'copy', film)
  const cut = await engine(executor, dir, ['partitioner', 'video-time'], { every: 30 }, [film])
  const pieces = ['-f', 'segment', '-segment_time', '30', '-reset_timestamps', '1', join(dir, 'piece%d.mp4')]
  return measurements(
    'video-time: 10 minutes of MP4 at 4 Mbit/s',
    cut,
    await ffmpeg('-i', film, '-c', 'copy', ...pieces)
  )
}

/** The shell counts the start of ffmpeg too, as the sandbox does for the engine. */
async function ffmpeg(...args: string[]): Promise<ResourceUsage> {
  const script = 'TIMEFORMAT="shell=%U+%S"; time ffmpeg "$@"'
  const options = ['-hide_banner', '-nostats', '-benchmark', ...args]
  const { stderr } = await run('bash', ['-c', script, 'ffmpeg', ...options], { maxBuffer: 64 * MIB })
  const [, user, system] = /shell=([\d.]+)\+([\d.]+)/.exec(stderr) ?? []
  const [, kib] = /maxrss=(\d+)/.exec(stderr) ?? []
  return { cpuSeconds: Number(user) + Number(system), peakMiB: Number(kib) / 1024 }
}
