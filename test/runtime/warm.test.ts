import { EventEmitter } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createHostExecutor } from '../../src/runtime/host/host-executor.ts'
import { GAP_MARK } from '../../src/runtime/log-tail.ts'
import { MarkerScanner } from '../../src/runtime/warm/protocol.ts'
import { WarmPool } from '../../src/runtime/warm/warm-pool.ts'
import type { Executor, RunGate, Task } from '../../src/model/task.ts'
import { hostTask, inMemory, run, scratch } from './support/tasks.ts'

const HELPER = readFileSync(new URL('../../src/data/blocks/nightshift_warm.py', import.meta.url))

/** Executes each chunk as Python. `count` is the number of chunks that the process has handled. */
const APP = `#!/usr/bin/python3 -S
import os, sys, time
from nightshift_warm import serve
os.chdir(os.environ["TASK_RESULTS_DIR"])
def write(path, value):
    with open(path, "w") as file: file.write(str(value))
count = 0
exec(os.environ["SETUP"])
def handle():
    global count
    count += 1
    write("count", count)
    exec(open(os.environ["TASK_DIR"] + "/data.bin").read(), globals())
serve(handle)
`

interface ChunkOptions {
  readonly setup?: string
  readonly job?: string
  readonly tenant?: string
  readonly isWarm?: boolean
  readonly limits?: Partial<Task['limits']>
  readonly signal?: AbortSignal
  readonly gate?: RunGate
  readonly onLog?: () => void
}

async function openPoolWith(
  options: Partial<ConstructorParameters<typeof WarmPool>[0]> = {},
  slots = 1,
  isTrusted = false
) {
  const scratchDir = scratch()
  const host = await createHostExecutor({ isolation: 'namespaces', slots, scratchDir })
  const pool = new WarmPool({ slots, memoryMiB: () => Infinity, idleMs: Infinity, ...options })
  onTestFinished(async () => await pool.close().then(async () => await host.close()))
  let number = 0
  const chunk = async (
    code = '',
    { setup = '', job = 'a', isWarm = true, limits, signal, gate, onLog, tenant = 'lab' }: ChunkOptions = {}
  ) => {
    const task = hostTask('', {
      entrypoint: 'main',
      bundle: [inMemory('main', APP), inMemory('nightshift_warm.py', HELPER)],
      bundleKey: 'app',
      input: { directory: 'TASK_DIR', files: [inMemory('data.bin', code)] },
      env: { JOB_ID: job, SETUP: setup, CHUNK_NUMBER: String(number) },
      chunk: number++,
      isWarm,
      isTrusted,
      limits
    })
    const pooled = {
      run: async (task, io) => await pool.run(host, task, { ...io, tenant, ...(gate && { gate }) })
    } as Executor
    const { outcome, files } = await run(pooled, task, signal, onLog)
    return { ...outcome, files: Object.fromEntries([...files].map(([path, bytes]) => [path, String(bytes)])) }
  }
  const leftovers = (): string[] => readdirSync(join(scratchDir, readdirSync(scratchDir)[0] ?? '', 'results'))
  return { pool, chunk, leftovers }
}

describe.each([false, true])('a warm process, trusted: %s', isTrusted => {
  const openPool = async () => await openPoolWith({}, 1, isTrusted)

  it('gives each chunk its own input, variables, results and log', async () => {
    const { chunk } = await openPool()
    const options = { setup: 'print("loaded")', limits: { logBytes: 100 } }
    const first = await chunk('os.makedirs("a/b"); write("a/b/c", 7); sys.stderr.write("x" * 600000 + "!")', options)
    expect(first.files).toEqual({ count: '1', 'a/b/c': '7' })
    const stderr = `${'x'.repeat(50)}${GAP_MARK}${'x'.repeat(49)}!`
    expect(first.logs).toEqual({ stdout: 'loaded\n', stderr, truncated: true })
    const second = await chunk('print(os.environ["CHUNK_NUMBER"], os.listdir(), end="")', options)
    expect(second.files).toEqual({ count: '2' })
    expect(second.logs).toEqual({ stdout: "1 ['count']", stderr: '', truncated: false })
  })

  it.each([
    ['EXIT_NONZERO', 'raise ValueError', {}],
    ['TIMEOUT', 'time.sleep(99)', { wallMs: 100 }],
    ['MEMORY_EXCEEDED', 'held = b"x" * 300_000_000; time.sleep(99)', {}],
    ['OUTPUT_EXCEEDED', 'write("big", "x" * 2000)', { outputBytes: 1000 }],
    ['OUTPUT_INVALID', 'os.symlink("count", "link")', {}]
  ])('loses one chunk to %s', async (code, source, limits) => {
    const { chunk } = await openPool()
    expect(await Promise.all([chunk(), chunk(source, { limits }), chunk(), chunk()])).toMatchObject([
      { ok: true },
      { code, failureClass: 'app' },
      { ok: true, files: { count: '1' } },
      { ok: true, files: { count: '2' } }
    ])
  })

  it('reports its set-up and the chunks that came before', async () => {
    const { chunk } = await openPool()
    const usages = [await chunk(), await chunk(), await chunk()].map(({ usage }) => usage)
    expect(usages.map(({ after }) => after)).toEqual([undefined, [0], [0, 1]])
    expect(usages.map(({ setupMs }) => setupMs !== undefined)).toEqual([true, false, false])
  })

  it('leaves a chunk to a new process if it fails only after other chunks', async () => {
    const { chunk } = await openPool()
    await chunk()
    expect(await chunk('assert count == 1')).toMatchObject({ ok: true, files: { count: '1' } })
  })

  it('is frozen between chunks', async () => {
    const { chunk } = await openPool()
    const watch = [
      'import threading',
      'def watch():',
      '    last = time.time()',
      '    while (now := time.time()) - last < 1: last = now; time.sleep(.01)',
      'watcher = threading.Thread(target=watch); watcher.start()'
    ]
    await chunk(watch.join('\n'))
    // Short steps, so that a stall of this process cannot use up the time before the app is frozen.
    for (let step = 0; step < 30; step++) await delay(100)
    expect((await chunk('watcher.join(10); assert not watcher.is_alive()')).files).toEqual({ count: '2' })
  })

  it('keeps its set-up when a chunk is recalled during it', async () => {
    const { chunk } = await openPool()
    const abort = new AbortController()
    const setup = 'print("loading", flush=True); time.sleep(1)'
    expect(await chunk('', { setup, signal: abort.signal, onLog: () => abort.abort() })).toMatchObject({
      code: 'CANCELLED'
    })
    expect(await chunk('', { setup })).toMatchObject({ files: { count: '1' }, logs: { stdout: '' } })
  })

  it('is stopped by a cancellation and by a timeout in set-up', async () => {
    const { chunk, leftovers } = await openPool()
    const abort = new AbortController()
    const cancel = { signal: abort.signal, onLog: () => abort.abort() }
    expect(await chunk('print(flush=True); time.sleep(99)', cancel)).toMatchObject({ code: 'CANCELLED' })
    expect(await chunk('', { setup: 'time.sleep(99)', limits: { wallMs: 100 } })).toMatchObject({ code: 'TIMEOUT' })
    expect(leftovers()).toEqual([])
  })

  it('passes input and results of any size and number', async () => {
    const { chunk } = await openPool()
    for (const [i, { size, length }] of [
      { size: 0, length: 2 },
      { size: 70_000, length: 1 },
      { size: 1, length: 20 },
      { size: 9, length: 1 }
    ].entries()) {
      const text = 'x'.repeat(size)
      const { files, usage } = await chunk(`for i in range(${length}): write(str(i), "${text}")`)
      expect(files).toEqual({
        count: String(i + 1),
        ...Object.fromEntries(Array.from({ length }, (_, name) => [name, text]))
      })
      expect(usage.outputBytes).toBe(1 + size * length)
    }
  })

  it('suspends a chunk during a pause, and resumes it in the same process', async () => {
    const { chunk } = await openPool()
    const events = new EventEmitter()
    const gate = {
      isOpen: true,
      onChange: (listener: () => void) => {
        events.on('change', listener)
        return () => void events.off('change', listener)
      }
    }
    const setOpen = (isOpen: boolean): void => {
      gate.isOpen = isOpen
      events.emit('change')
    }
    await chunk()
    const untilGap =
      'last = time.time(); print(flush=True)\nwhile (now := time.time()) - last < 1: last = now; time.sleep(.01)'
    const paused = chunk(untilGap, { gate, onLog: () => setOpen(false) })
    await vi.waitUntil(() => !gate.isOpen)
    // Short steps, so that a stall of this process cannot use up the pause before the app is frozen.
    for (let step = 0; step < 30; step++) await delay(100)
    setOpen(true)
    expect([(await paused).files, (await chunk()).files]).toEqual([{ count: '2' }, { count: '3' }])
  })

  it('delivers the whole of a result file that was left open', async () => {
    const { chunk } = await openPool()
    expect((await chunk('kept = open("out", "w"); kept.write("all")')).files).toEqual({ count: '1', out: 'all' })
  })

  it('does not complete a chunk by exiting before it reads the request', async () => {
    const { chunk } = await openPool()
    const quit = `for fd in 1, 2: os.write(fd, b"\\x1e%s\\n" % os.environb[b"NIGHTSHIFT_WARM_TOKEN"])\ntime.sleep(.3); sys.exit()`
    const ran = await Promise.all([chunk(quit), chunk('write("out", 2)')])
    expect(ran.map(({ files }) => files)).toEqual([{ count: '1' }, { count: '1', out: '2' }])
  })

  it.each([
    ['reads the chunk', 'write("out", len(open("/task/data.bin").read()))'],
    ['writes a result', 'write("out", 4)']
  ])('falls back to cold runs when set-up %s', async (_, setup) => {
    const { chunk } = await openPool()
    for (let i = 0; i < 2; i++) expect((await chunk('pass', { setup })).files).toEqual({ count: '1', out: '4' })
  })
})

describe('the warm pool', () => {
  it('gives an idle slot to another coordinator, another job or a cold task', async () => {
    const { chunk } = await openPoolWith()
    for (const options of [{}, { tenant: 'another' }, { job: 'b' }, { job: 'b', isWarm: false }])
      expect((await chunk('', options)).files).toEqual({ count: '1' })
  })

  it('does not hold a chunk for a process that cannot start yet', async () => {
    const { chunk } = await openPoolWith({ slots: 2 }, 1)
    expect((await Promise.all([chunk(), chunk(), chunk()])).map(({ files }) => files['count'])).toEqual(['1', '2', '3'])
  })

  it.each([{ idleMs: 1 }, { memoryMiB: () => 0 }])('stops an idle process with %o', async options => {
    const { chunk, leftovers } = await openPoolWith(options)
    expect((await chunk()).ok).toBe(true)
    await vi.waitFor(() => expect(leftovers()).toEqual([]))
  })

  it('leaves nothing after it closes', async () => {
    const { pool, chunk, leftovers } = await openPoolWith()
    await chunk()
    expect(leftovers()).not.toEqual([])
    await pool.close()
    expect(leftovers()).toEqual([])
  })
})

it('finds a ready marker wherever the output is split', () => {
  const output = 'a\x1etob\x1e\x1etoken\nc'
  for (let at = 0; at <= output.length; at++) {
    const scanner = new MarkerScanner()
    const [a, b] = [scanner.scan(output.slice(0, at), 'token'), scanner.scan(output.slice(at), 'token')]
    expect([a.text + b.text, a.markers + b.markers]).toEqual(['a\x1etob\x1ec', 1])
  }
})
