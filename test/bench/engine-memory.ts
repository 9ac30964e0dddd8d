import { execFile } from 'node:child_process'
import { createWriteStream } from 'node:fs'
import { mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { DuckDBInstance } from '@duckdb/node-api'
import { validateParams } from '../../src/data/blocks/params.ts'
import { builtinEngines } from '../../src/data/engines/engines.ts'
import { programOfEngine } from '../../src/data/engines/optional-dependencies.ts'
import type { Measurement } from './measurement.ts'
import { linesOf, rowsOf } from './text-engines.ts'

// Peak RSS of an engine's largest process at two input sizes, outside the sandbox, whose peak includes the page cache.

const run = promisify(execFile)
const DIST = fileURLToPath(new URL('../../dist', import.meta.url))
const MAX_GROWTH = 1.5

/** Writes an input of a size between 0 and 1. */
type Writer = (path: string, scale: number) => Promise<unknown>

const ffmpeg = async (line: string, path: string): Promise<unknown> =>
  await run('ffmpeg', ['-v', 'error', ...line.split(' '), path])

function writers(bytes: number): Readonly<Record<string, Writer>> {
  const text =
    (linesOfSize: (size: number) => Iterable<string>): Writer =>
    async (path, scale) =>
      await pipeline(Readable.from(linesOfSize(bytes * scale)), createWriteStream(path))
  return {
    csv: text(rowsOf),
    log: text(linesOf),
    parquet: async (path, scale) => {
      await text(rowsOf)(`${path}.csv`, scale)
      const instance = await DuckDBInstance.create(':memory:', { threads: '1' })
      await (await instance.connect()).run(`copy (from '${path}.csv') to '${path}'`)
      instance.closeSync()
      await rm(`${path}.csv`)
    },
    png: async (path, scale) => {
      const side = Math.round(9000 * Math.sqrt(scale))
      await ffmpeg(`-f lavfi -i testsrc=s=${side}x${side} -frames:v 1 -compression_level 1`, path)
    },
    wav: async (path, scale) => await ffmpeg(`-f lavfi -i sine=d=${3600 * scale}:r=16000`, path),
    mp4: async (path, scale) => {
      await ffmpeg('-f lavfi -i testsrc2=d=2:s=1280x720:r=30 -preset superfast -b:v 4M', `${path}.mp4`)
      await ffmpeg(`-stream_loop ${300 * scale - 1} -i ${path}.mp4 -c copy`, path)
      await rm(`${path}.mp4`)
    }
  }
}

type Case = readonly [extension: string, kind: 'partitioner' | 'assembler', name: string, Record<string, unknown>]

const CASES: readonly Case[] = [
  ['csv', 'partitioner', 'rows', {}],
  ['csv', 'partitioner', 'range', { column: 'day', every: 'month' }],
  ['csv', 'partitioner', 'key', { column: 'place' }],
  ['csv', 'assembler', 'sorted', { by: ['place', 'id'] }],
  ['csv', 'assembler', 'merge', { key: 'place', combine: 'first' }],
  ['parquet', 'partitioner', 'rows', { count: 100_000 }],
  ['parquet', 'partitioner', 'range', { column: 'day', every: 'month' }],
  ['log', 'partitioner', 'time', { every: '1h' }],
  ['log', 'partitioner', 'document', { size: '1MB' }],
  ['png', 'partitioner', 'tiles', { size: 512, overlap: 16 }],
  ['wav', 'partitioner', 'audio-silence', { every: 60 }],
  ['mp4', 'partitioner', 'video-time', { every: 30 }]
]

/** @param isWanted selects rows by their names */
export async function benchEngineMemory(
  dir: string,
  bytes: number,
  isWanted: (name: string) => boolean
): Promise<readonly Measurement[]> {
  const measurements: Measurement[] = []
  for (const each of CASES) {
    const [extension, , engine] = each
    const name = `memory: ${engine} of ${extension} at ten times the input`
    if (!isWanted(name)) continue
    const peaks: number[] = []
    for (const scale of [0.1, 1]) {
      const source = join(dir, `${extension}-${scale}`)
      const isNew = (await mkdir(source, { recursive: true })) !== undefined
      if (isNew) await writers(bytes)[extension]?.(join(source, `a.${extension}`), scale)
      peaks.push(await peakMiB(each, source, dir))
    }
    const [small = 0, large = 0] = peaks
    const [value, baseline] = [`${large.toFixed(0)} MiB`, `${small.toFixed(0)} MiB`]
    measurements.push({ name, value, baseline, ratio: small / large, goal: 1 / MAX_GROWTH })
  }
  return measurements
}

async function peakMiB([, kind, name, params]: Case, source: string, parent: string): Promise<number> {
  const dir = await mkdtemp(join(parent, 'run-'))
  const [out, index, report] = [join(dir, 'out'), join(dir, 'index.json'), join(dir, 'peak')]
  const [path = ''] = await readdir(source)
  const engine = kind === 'assembler' ? builtinEngines.assembler(name) : builtinEngines.partitioner(name, [{ path }])
  if (engine === undefined) throw new Error(`there is no ${kind} ${name}`)
  await mkdir(out)
  await writeFile(index, JSON.stringify({ chunks: { 0: [path] }, files: {} }))
  const env = {
    ...process.env,
    ...{ ENGINE: name, [`${kind.toUpperCase()}_PARAMS`]: JSON.stringify(await validateParams(engine, params)) },
    ...{ SOURCE_DIR: source, TASK_RESULTS_DIR: source, RESULTS_INDEX: index },
    ...{ CHUNKS_DIR: out, OUTPUT_DIR: out, TMPDIR: dir }
  }
  const options = Object.entries(params).flatMap(([key, value]) => ['--param', `${key}=${String(value)}`])
  const command =
    'program' in engine
      ? [join(DIST, programOfEngine(engine))]
      : [join(DIST, 'cli/main.js'), 'engine', 'test', name, '--input', source, '--out', out, '--overwrite', ...options]
  await run('/usr/bin/time', ['-o', report, '-f', '%M', process.execPath, ...command], { env })
  const kib = Number(await readFile(report, 'utf8'))
  await rm(dir, { recursive: true })
  return kib / 1024
}
