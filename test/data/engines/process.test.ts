import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmdirSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { validateParams } from '../../../src/data/blocks/params.ts'
import { isolatedPartitioner, type ProcessLimits } from '../../../src/data/engines/process/engine-process.ts'
import { isAlive, processMark } from '../../../src/runtime/processes.ts'
import type { SourceFile } from '../../../src/model/block.ts'
import { NightshiftError } from '../../../src/model/errors.ts'
import { builtProgram } from '../../../src/util/program-files.ts'
import { bytesOf } from '../../support/bytes.ts'
import { assemble, type Files, lightPartitioner, partition, sourceOf } from './support.ts'

let running = 0
const LIMITS: ProcessLimits = {
  memoryMiB: 1024,
  silentMs: 60_000,
  enter: () => {
    running++
    return Promise.resolve(() => {
      running--
    })
  }
}

const TABLE = `name,n\n${Array.from({ length: 100_000 }, (_, i) => `row ${i},${i}\n`).join('')}`

describe('an engine subprocess', () => {
  it('partitions as it does in process', async () => {
    const engine = lightPartitioner('rows')
    const params = await validateParams(engine, { count: 40_000 })
    const cut = async (run: typeof engine.partition): Promise<unknown> => {
      const made: unknown[] = []
      for await (const chunk of run(sourceOf({ 'a.csv': TABLE }, 9999), params, new AbortController()))
        made.push(String(await bytesOf(chunk)))
      return made
    }
    expect(await cut(isolatedPartitioner(engine, LIMITS))).toEqual(await cut(engine.partition))
    expect(running).toBe(0)
  })

  it.each(['csv', 'zip'])('assembles with %s as it does in process', async name => {
    const chunks: Files[] = [{ 'a.csv': TABLE }, {}, { 'a.csv': 'name,n\nlast,1\n' }]
    const text = async (limits?: ProcessLimits): Promise<unknown> =>
      Object.entries(await assemble(name, chunks, {}, limits)).map(([path, bytes]) => [path, bytes.toString('latin1')])
    expect(await text(LIMITS)).toEqual(await text())
  })

  it.runIf(process.platform === 'linux')('runs after the working directory of the node is deleted', async () => {
    const [before, gone] = [process.cwd(), mkdtempSync(join(tmpdir(), 'nightshift-test-'))]
    process.chdir(gone)
    onTestFinished(() => process.chdir(before))
    rmdirSync(gone)
    const slow = fileOf(async () => await delay(200, Buffer.from('a,b\n'.repeat(65_536))))
    expect(await partition('rows', [slow], { count: 65_536 }, 2, LIMITS)).toHaveLength(2)
  })

  it('propagates engine and input errors', async () => {
    const differing = [{ 'a.csv': 'a\n1\n' }, { 'a.csv': 'b\n2\n' }]
    const { code, message, remedy } = (await assemble('csv', differing).catch(
      (error: unknown) => error
    )) as NightshiftError
    await expect(assemble('csv', differing, {}, LIMITS)).rejects.toMatchObject({ code, message, remedy })
    const gone = fileOf(() => Promise.reject(new NightshiftError('NS_E_BLOB_MISSING', 'it is gone')))
    await expect(partition('rows', [gone], {}, Infinity, LIMITS)).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
  })

  it.each([
    ['takes too much memory', { memoryMiB: 100 }, 'needed more than 100 MiB of memory'],
    ['computes for too long without yielding', { silentMs: 0 }, 'made no progress for 0 s']
  ])('is killed when it %s', async (_, limit, text) => {
    const heavy = `[${'{},'.repeat(900_000)}{}],`
    const source = sourceOf({ 'a.json': `[${heavy.repeat(10)}1]` }, 65_536)
    const count = partition('extract', source, {}, Infinity, { ...LIMITS, ...limit }).then(({ length }) => length)
    await expect(count).rejects.toThrow(`the engine extract ${text}`)
  })

  it('exits when the job is aborted or the reader stops', async () => {
    const job = new AbortController()
    const endless = fileOf(() => Promise.resolve(Buffer.from('a,b\n'.repeat(1000))))
    const engine = lightPartitioner('rows')
    const read = async (): Promise<void> => {
      for await (const _ of isolatedPartitioner(engine, LIMITS)([endless], await validateParams(engine, {}), job))
        job.abort(new Error('enough'))
    }
    await expect(read()).rejects.toThrow('enough')
    expect(await partition('rows', [endless], { count: 1 }, 2, LIMITS)).toHaveLength(2)
    expect(running).toBe(0)
  })

  it.runIf(process.platform === 'linux')('exits without notification when its node is killed', async () => {
    const node = spawn('sh', ['-c', `"$0" "$1" $$ 1e9 1e9 & echo $!; wait`, process.execPath, PROGRAM])
    onTestFinished(() => void node.kill('SIGKILL'))
    const pid = Number(String(await once(node.stdout, 'data')))
    await vi.waitFor(() => expect(readFileSync(`/proc/${pid}/cmdline`, 'utf8')).toContain('main.js\0'))
    const mark = processMark(pid) ?? ''
    expect(isAlive(mark)).toBe(true)
    node.kill('SIGKILL')
    await vi.waitFor(() => expect(isAlive(mark)).toBe(false))
  })
})

const PROGRAM = builtProgram('engines/process/main.js')

/** An infinite file that repeats `piece`. */
function fileOf(piece: () => Promise<Uint8Array>): SourceFile {
  return {
    path: 'a.csv',
    size: 2 ** 40,
    async *open() {
      for (;;) yield await piece()
    }
  }
}
