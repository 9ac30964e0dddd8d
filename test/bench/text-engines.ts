import { execFile } from 'node:child_process'
import { createReadStream, createWriteStream, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { promisify } from 'node:util'
import { createGzip } from 'node:zlib'
import { isolatedPartitioner } from '../../src/data/engines/process/engine-process.ts'
import { lightPartitioner } from '../data/engines/support.ts'
import type { Measurement } from './measurement.ts'

/** The engine's process is killed above this, so a run that finishes has flat memory. */
const MEMORY_MIB = 256
const GOAL = 1 / 1.3

/** `time` has no underlying tool. Its baseline is the script that one would write for a single known format. */
const BY_HOUR = `
const fs = require('fs'), [, log, out] = process.argv
const raw = fs.createReadStream(log), input = log.endsWith('.gz') ? raw.pipe(require('zlib').createGunzip()) : raw
let hour, text = ''
const flush = () => { fs.appendFileSync(out + hour, text); text = '' }
require('readline').createInterface({ input }).on('close', flush).on('line', line => {
  const next = Math.floor(Date.parse(line.slice(0, 24)) / 3600000)
  if (next !== hour || text.length > 65536) flush()
  hour = next
  text += line + '\\n'
})`

export async function benchLogs(dir: string, bytes: number): Promise<readonly Measurement[]> {
  const log = join(dir, 'app.log')
  await pipeline(Readable.from(linesOf(bytes)), createWriteStream(log))
  await pipeline(createReadStream(log), createGzip({ level: 1 }), createWriteStream(`${log}.gz`))
  const measurements: Measurement[] = []
  for (const path of [log, `${log}.gz`]) {
    const own = await cpuSeconds(async () => await cutByHour(path))
    const script = await cpuSeconds(
      async () => await promisify(execFile)(process.execPath, ['-e', BY_HOUR, path, `${path}-`])
    )
    measurements.push({
      name: `time: a ${path === log ? '' : 'gzipped '}log of ${bytes / 1e6} MB split by hour, within ${MEMORY_MIB} MiB`,
      value: `${own.toFixed(1)} CPU s`,
      baseline: `${script.toFixed(1)} CPU s`,
      ratio: script / own,
      goal: GOAL
    })
  }
  return measurements
}

async function cutByHour(path: string): Promise<void> {
  const { size } = statSync(path)
  const open = ({ start = 0, end = size } = {}) =>
    createReadStream(path, { start, end: end - 1, highWaterMark: 2 ** 18 })
  const limits = { memoryMiB: MEMORY_MIB, silentMs: 120_000, enter: () => Promise.resolve(() => undefined) }
  const partition = isolatedPartitioner(lightPartitioner('time'), limits)
  for await (const chunk of partition([{ path, size, open }], { every: '1h' }, new AbortController()))
    for await (const _ of chunk) continue
}

/** CPU time of this process and of children that exit during `work`. */
async function cpuSeconds(work: () => Promise<unknown>): Promise<number> {
  const ticks = (): number =>
    readFileSync('/proc/self/stat', 'utf8')
      .replace(/^.*\) /, '')
      .split(' ')
      .slice(11, 15)
      .reduce((sum, field) => sum + Number(field), 0)
  const before = ticks()
  await work()
  return (ticks() - before) / 100
}

export function* rowsOf(bytes: number): Iterable<string> {
  yield 'id,day,place,amount,note\n'
  let written = 0
  for (let id = 0; written < bytes;) {
    let text = ''
    for (let i = 0; i < 1000; i++, id++) {
      const mixed = (id * 2_654_435_761) % 4_294_967_296
      const day = `2026-${String((mixed % 12) + 1).padStart(2, '0')}-${String((mixed % 28) + 1).padStart(2, '0')}`
      text += `${id},${day},place ${mixed % 997},${(mixed % 100_000) / 100},"some words, and ${mixed}"\n`
    }
    written += text.length
    yield text
  }
}

export function* linesOf(bytes: number): Iterable<string> {
  for (let [line, written] = [0, 0]; written < bytes;) {
    let text = ''
    for (let i = 0; i < 1000; i++, line++)
      text += `${new Date(1.77e12 + 53 * line).toISOString()} INFO [worker-${line % 7}] GET /orders/${(line * 7919) % 1e6} answered with 200 after ${line % 311} ms\n`
    written += text.length
    yield text
  }
}
