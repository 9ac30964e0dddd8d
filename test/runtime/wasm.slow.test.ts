import { execFileSync } from 'node:child_process'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import wabt from 'wabt'
import { LogCapture } from '../../src/runtime/log-capture.ts'
import { GAP_MARK } from '../../src/runtime/log-tail.ts'
import { RunClock } from '../../src/runtime/run-clock.ts'
import { detectIsolation } from '../../src/runtime/sandbox/isolation.ts'
import { RunnerProcess } from '../../src/runtime/sandbox/runner-process.ts'
import { createWasmExecutor } from '../../src/runtime/wasm/wasm-executor.ts'
import type { Executor } from '../../src/model/task.ts'
import { fixture, inMemory, MIB, run, wasmTask } from './support/tasks.ts'

const toolkit = await wabt()
const compile = (source: string): Uint8Array => toolkit.parseWat('test.wat', source).toBinary({}).buffer
const WASI = '(import "wasi_snapshot_preview1"'
/** A command with the given body, memory and data; `$exit`, `$write`, `$open`, `$unlink` are imported. */
const command = (body: string, memory = '1', data = ''): Uint8Array =>
  compile(`(module
  ${WASI} "proc_exit" (func $exit (param i32)))
  ${WASI} "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  ${WASI} "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
  ${WASI} "path_unlink_file" (func $unlink (param i32 i32 i32) (result i32)))
  (memory (export "memory") ${memory}) ${data}
  (func $loop (export "loop") (call $loop) (call $loop))
  (func (export "_start") ${body}))`)
const create = (path: string, fd = 6): string =>
  `(call $open (i32.const ${fd}) (i32.const 0) (i32.const 1024) (i32.const ${path.length}) ` +
  '(i32.const 1) (i64.const 64) (i64.const 0) (i32.const 0) (i32.const 16))'
const name = (path: string): string => `(data (i32.const 1024) "${path}")`
const flood = (
  fd: string
): string => `(i32.store (i32.const 0) (i32.const 2048)) (i32.store (i32.const 4) (i32.const 60000))
  (loop $more (br_if $more (i32.eqz (call $write ${fd} (i32.const 0) (i32.const 1) (i32.const 8))))) (call $exit (i32.const 9))`

const copy = compile(fixture('copy.wat').toString())
const printAndSpin = command(
  `(i32.store (i32.const 0) (i32.const 1024)) (i32.store (i32.const 4) (i32.const 1))
  (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))) (loop $l (br $l))`,
  '1',
  name('x')
)
const quick = { ...wasmTask(copy), bundle: [inMemory('main.wasm', copy), inMemory('long.wasm', printAndSpin)] }
const isolations =
  (await detectIsolation()) === 'namespaces' ? (['namespaces', 'process'] as const) : (['process'] as const)

describe.each(isolations)('a WebAssembly task under isolation %s', isolation => {
  let executor: Executor
  beforeAll(async () => {
    executor = await createWasmExecutor({ slots: 1, isolation })
  })
  afterAll(() => executor.close())

  it('copies its input', async () => {
    const { outcome, files } = await run(
      executor,
      wasmTask(copy, {
        input: { directory: 'TASK_DIR', files: [inMemory('data.bin', new Uint8Array(3 * MIB).fill(7))] }
      })
    )
    expect(outcome).toMatchObject({ ok: true })
    expect([...files.keys()]).toEqual(['copy'])
    expect(files.get('copy')?.equals(Buffer.alloc(3 * MIB, 7))).toBe(true)
  })

  it('runs with more memory than a module can address', async () => {
    const { outcome } = await run(executor, wasmTask(command(''), { limits: { memoryMiB: 8192 } }))
    expect(outcome).toMatchObject({ ok: true })
  })

  it('recurses 60,000 calls deep, as a native program can', async () => {
    const module = compile(`(module (memory (export "memory") 1)
      (func $depth (param $n i32) (result i32)
        (if (result i32) (local.get $n)
          (then (i32.add (call $depth (i32.sub (local.get $n) (i32.const 1))) (i32.const 1)))
          (else (i32.const 0))))
      (func (export "_start") (drop (call $depth (i32.const 60000)))))`)
    expect((await run(executor, wasmTask(module))).outcome).toMatchObject({ ok: true })
  })

  it.runIf(process.platform === 'linux').each([2 * MIB, 'unlimited'])(
    'blames the app for a stack overflow when the stack limit is %s',
    async limit => {
      const prlimit = (...args: string[]) => execFileSync('prlimit', [`--pid=${process.pid}`, ...args]).toString()
      const before = prlimit('--stack', '--output=SOFT', '--noheadings').trim()
      onTestFinished(() => void prlimit(`--stack=${before}:`))
      prlimit(`--stack=${limit}:`)
      const limited = await createWasmExecutor({ slots: 1, isolation })
      onTestFinished(() => limited.close())
      const { outcome } = await run(limited, wasmTask(command('(call $loop)')))
      expect(outcome).toMatchObject({ failureClass: 'app', code: 'EXIT_NONZERO' })
    }
  )

  it('reports a 64-bit exit code as an app failure', async () => {
    const module = compile(`(module ${WASI} "proc_exit" (func $exit (param i64)))
      (memory (export "memory") 1) (func (export "_start") (call $exit (i64.const 3))))`)
    expect((await run(executor, wasmTask(module))).outcome).toMatchObject({ failureClass: 'app', exitCode: 3 })
  })

  it('fails on an exit code whose low 32 bits are zero', async () => {
    const module = compile(`(module ${WASI} "proc_exit" (func $exit (param i64)))
      (memory (export "memory") 1) (func (export "_start") (call $exit (i64.const 0x100000000))))`)
    expect((await run(executor, wasmTask(module))).outcome).toMatchObject({ code: 'EXIT_NONZERO' })
  })

  it('preserves a leading BOM in file names', async () => {
    const module = command(`(drop ${create('four')})`, '1', name('\\ef\\bb\\bfa'))
    const { files } = await run(executor, wasmTask(module))
    expect([...files.keys()]).toEqual(['\ufeffa'])
  })

  it('accepts a path pointer above 2 GiB', async () => {
    const high = `(i32.const ${2 ** 31})`
    const body = `(i32.store8 ${high} (i32.const 97)) (drop ${create('a').replace('(i32.const 1024)', high)})`
    const { files } = await run(executor, wasmTask(command(body, '32769'), { limits: { memoryMiB: 2100 } }))
    expect([...files.keys()]).toEqual(['a'])
  })

  it('passes the self-test', () => executor.selfTest(new AbortController().signal))

  it.each<readonly [string, () => Uint8Array, Parameters<typeof wasmTask>[1], object]>([
    [
      'an exit code',
      () => command('(call $exit (i32.const 3))'),
      {},
      { code: 'EXIT_NONZERO', exitCode: 3, message: 'exited with code 3' }
    ],
    ['a negative exit code', () => command('(call $exit (i32.const -1))'), {}, { code: 'EXIT_NONZERO' }],
    [
      'a trap',
      () => command('unreachable'),
      {},
      { failureClass: 'app', code: 'EXIT_NONZERO', message: 'was stopped by an error it could not handle: unreachable' }
    ],
    [
      'a stack overflow',
      () => command('(call $loop)'),
      {},
      { failureClass: 'app', code: 'EXIT_NONZERO', message: expect.stringContaining('call stack') }
    ],
    [
      'a runaway loop',
      () => command('(loop $l (br $l))'),
      { limits: { wallMs: 700 } },
      { failureClass: 'app', code: 'TIMEOUT', message: 'ran longer than 700 ms' }
    ],
    [
      'a memory hog',
      () => command('(loop $l (br_if $l (i32.ge_s (memory.grow (i32.const 16)) (i32.const 0)))) unreachable'),
      { limits: { memoryMiB: 32 } },
      { failureClass: 'app', code: 'MEMORY_EXCEEDED', message: expect.stringContaining('used more than 32 MiB') }
    ],
    [
      'a module that starts too large',
      () => command('', '1024'),
      { limits: { memoryMiB: 32 } },
      {
        failureClass: 'app',
        code: 'MEMORY_EXCEEDED',
        message: 'used more than 32 MiB of memory: starts with 64 MiB of memory'
      }
    ],
    [
      '10 GB of results',
      () => command(`(drop ${create('big')}) ${flood('(i32.load (i32.const 16))')}`, '1', name('big')),
      { limits: { outputBytes: MIB } },
      { code: 'OUTPUT_EXCEEDED', message: 'wrote more than 1 MiB of results' }
    ],
    [
      'path traversal',
      () => command(`(call $exit ${create('../x')})`, '1', name('../x')),
      {},
      { code: 'EXIT_NONZERO', exitCode: 76 }
    ],
    [
      'writing to the app directory',
      () => command(`(call $exit ${create('x', 3)})`, '1', name('x')),
      {},
      { code: 'EXIT_NONZERO', exitCode: 69 }
    ],
    [
      'removing its own module',
      () => command('(call $exit (call $unlink (i32.const 3) (i32.const 1024) (i32.const 9)))', '1', name('main.wasm')),
      {},
      { code: 'EXIT_NONZERO', exitCode: 69 }
    ],
    [
      'a host import',
      () => compile('(module (import "env" "system" (func)) (memory (export "memory") 1) (func (export "_start")))'),
      {},
      { failureClass: 'app', code: 'ENTRYPOINT_INVALID', message: expect.stringContaining('imports env.system') }
    ],
    [
      'an import name larger than a frame',
      () => compile(`(module (import "env" "${'a'.repeat(MIB)}" (func)))`),
      {},
      { failureClass: 'app', code: 'ENTRYPOINT_INVALID' }
    ],
    [
      'an imported memory',
      () => compile('(module (import "env" "memory" (memory 1)) (func (export "_start")))'),
      {},
      { code: 'ENTRYPOINT_INVALID' }
    ],
    [
      'an invalid module',
      () => Buffer.from('not wasm at all'),
      {},
      { code: 'ENTRYPOINT_INVALID', message: 'the entrypoint main.wasm is not a WebAssembly module' }
    ],
    ['a truncated module', () => copy.subarray(0, 60), {}, { code: 'ENTRYPOINT_INVALID' }]
  ])('stops %s with a clear reason and stays healthy', async (_name, module, change, expected) => {
    const { outcome, files } = await run(executor, wasmTask(module(), change))
    expect(outcome).toMatchObject({ ok: false, ...expected })
    expect(files.size).toBe(0)
    expect((await run(executor, wasmTask(copy))).outcome).toMatchObject({ ok: true })
  })

  it('truncates output at the log limit', async () => {
    const add = vi.spyOn(LogCapture.prototype, 'add')
    const restart = vi.spyOn(RunClock.prototype, 'restart')
    const ran = run(executor, wasmTask(command(flood('(i32.const 1)')), { limits: { logBytes: 5000 } }))
    await vi.waitUntil(() => add.mock.calls.reduce((sum, [, bytes]) => sum + bytes.length, 0) > 5000)
    // The short deadline starts only once the limit is exceeded.
    const clock = restart.mock.contexts.at(-1) as RunClock
    clock.restart(700)
    const { outcome, live } = await ran
    expect(outcome).toMatchObject({ ok: false, code: 'TIMEOUT', logs: { truncated: true } })
    expect(live.indexOf(GAP_MARK)).toBe(2500)
    expect(live.length).toBe(5000 + GAP_MARK.length)
  })

  it('runs many tasks of one bundle, and requeues those behind a stuck one', async () => {
    const task = wasmTask(copy)
    const warm = await Promise.all(Array.from({ length: 200 }, () => run(executor, task)))
    const stuck = run(executor, wasmTask(command('(loop $l (br $l))'), { limits: { wallMs: 500 } }))
    const behind = await Promise.all(Array.from({ length: 20 }, () => run(executor, task)))
    expect((await stuck).outcome).toMatchObject({ code: 'TIMEOUT' })
    expect(
      [...warm, ...behind].every(({ outcome, files }) => outcome.ok && files.get('copy')?.toString() === 'hello')
    ).toBe(true)
  })

  // V8 may still be compiling the previous app, which can take gigabytes.
  it.runIf(process.platform === 'linux')('enforces the memory limit while input is loading', async () => {
    const task = wasmTask(copy)
    await run(executor, task)
    const resident = vi.spyOn(RunnerProcess.prototype, 'residentBytes').mockReturnValue(8192 * MIB)
    onTestFinished(() => resident.mockRestore())
    const loaded = Promise.withResolvers<Uint8Array>()
    onTestFinished(() => loaded.resolve(new Uint8Array(1)))
    const files = [{ path: 'data.bin', size: 1, content: async () => await loaded.promise }]
    const { outcome } = await run(executor, { ...task, input: { directory: 'TASK_DIR', files } })
    expect(outcome).toMatchObject({ code: 'MEMORY_EXCEEDED', usage: { wallMs: 0 } })
  })

  // Otherwise this app could allocate gigabytes while another keeps the node busy.
  it('starts memory monitoring before sending a task', async () => {
    const [limitMemory, send] = [
      vi.spyOn(RunnerProcess.prototype, 'limitMemory'),
      vi.spyOn(RunnerProcess.prototype, 'send')
    ]
    onTestFinished(() => void vi.restoreAllMocks())
    const fresh = await createWasmExecutor({ slots: 1, isolation })
    onTestFinished(async () => await fresh.close())
    expect((await run(fresh, wasmTask(copy))).outcome).toMatchObject({ ok: true })
    expect(limitMemory).toHaveBeenCalledBefore(send)
  })

  it.each(['another app', 'the same app'])('is not charged for memory that %s used earlier', async before => {
    const count = (max: number, body = ''): string =>
      `(local i32) (loop $l ${body} (br_if $l (i32.lt_u (local.tee 0 ` +
      `(i32.add (local.get 0) (i32.const 1))) (i32.const ${max}))))`
    const touch = '(i32.store (i32.shl (local.get 0) (i32.const 12)) (i32.const 1))'
    const bundle = [
      inMemory('large.wasm', command(count(179_000, touch), '11200')),
      inMemory('long.wasm', command(count(900_000_000)))
    ]
    const app = { ...wasmTask(copy), bundle }
    const large = { ...app, entrypoint: 'large.wasm', limits: { ...app.limits, memoryMiB: 800 } }
    expect((await run(executor, large)).outcome).toMatchObject({ ok: true })
    const bundleKey = before === 'the same app' ? app.bundleKey : 'another'
    const long = { ...app, bundleKey, entrypoint: 'long.wasm', limits: { ...app.limits, memoryMiB: 32 } }
    expect((await run(executor, long)).outcome).toMatchObject({ ok: true })
  })

  it('sees the same file order and inode numbers regardless of earlier tasks', async () => {
    const list = compile(`(module ${WASI} "fd_readdir" (func $list (param i32 i32 i32 i64 i32) (result i32)))
      ${WASI} "fd_write" (func $write (param i32 i32 i32 i32) (result i32))) (memory (export "memory") 1)
      (func (export "_start")
        (drop (call $list (i32.const 3) (i32.const 1024) (i32.const 1024) (i64.const 2) (i32.const 4)))
        (i32.store (i32.const 0) (i32.const 1024))
        (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8)))))`)
    const bundle = [inMemory('first.txt', ''), inMemory('main.wasm', list), inMemory('second.txt', '')]
    const task = { ...wasmTask(list), bundle }
    // The bundle key ignores file order, so any coordinator could set the order that a runner caches.
    const before = await run(executor, { ...task, bundle: bundle.toReversed() })
    const { live } = await run(executor, task)
    expect(live).toMatch(/first.*second/s)
    expect(live).toBe(before.live)
  })

  it('lists every file when unlinking during readdir', async () => {
    // A dirent has a 24-byte header that starts with the next cookie.
    const module = compile(`(module ${WASI} "fd_readdir" (func $list (param i32 i32 i32 i64 i32) (result i32)))
      ${WASI} "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
      ${WASI} "path_unlink_file" (func $unlink (param i32 i32 i32) (result i32))) (memory (export "memory") 1)
      ${name('abcd')} (func (export "_start") ${['a', 'ab', 'abc'].map(path => `(drop ${create(path)})`).join(' ')}
        (loop $next
          (drop (call $list (i32.const 6) (i32.const 64) (i32.const 27) (i64.load (i32.const 64)) (i32.const 4)))
          (if (i32.eqz (i32.load (i32.const 4))) (then (return)))
          (drop (call $unlink (i32.const 6) (i32.const 88) (i32.load (i32.const 80))))
          (br $next))))`)
    const { outcome, files } = await run(executor, wasmTask(module))
    expect(outcome).toMatchObject({ ok: true })
    expect([...files.keys()]).toEqual([])
  })

  it('gets EEXIST for an existing directory', async () => {
    const make = '(call $make (i32.const 6) (i32.const 1024) (i32.const 1))'
    const module = compile(`(module ${WASI} "path_create_directory" (func $make (param i32 i32 i32) (result i32)))
      ${WASI} "proc_exit" (func $exit (param i32))) (memory (export "memory") 1) ${name('a')}
      (func (export "_start") (if ${make} (then unreachable)) (call $exit ${make})))`)
    const EEXIST = 20
    expect((await run(executor, wasmTask(module))).outcome).toMatchObject({ exitCode: EEXIST })
  })

  it('appends after setting the append flag, as fdopen does', async () => {
    const write = '(drop (call $write (i32.load (i32.const 16)) (i32.const 0) (i32.const 1) (i32.const 8)))'
    const module = compile(`(module ${WASI} "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
      ${WASI} "path_open" (func $open (param i32 i32 i32 i32 i32 i64 i64 i32 i32) (result i32)))
      ${WASI} "fd_fdstat_set_flags" (func $set (param i32 i32) (result i32)))
      ${WASI} "fd_fdstat_get" (func $get (param i32 i32) (result i32))) (memory (export "memory") 1) ${name('a')}
      (func (export "_start") (i32.store (i32.const 0) (i32.const 1024)) (i32.store (i32.const 4) (i32.const 1))
        (drop ${create('a')}) ${write} (drop ${create('a')}) (drop (call $set (i32.load (i32.const 16)) (i32.const 1)))
        (drop (call $get (i32.load (i32.const 16)) (i32.const 32)))
        (drop (call $set (i32.load (i32.const 16)) (i32.load16_u (i32.const 34)))) ${write}))`)
    expect((await run(executor, wasmTask(module))).files.get('a')?.toString()).toBe('aa')
  })

  it('gets its bundle after the previous task of the app was rejected', async () => {
    const task = wasmTask(copy)
    const files = [{ path: '../x', size: 0, content: new Uint8Array() }]
    const refused = await run(executor, { ...task, input: { directory: 'TASK_DIR', files } })
    expect(refused.outcome).toMatchObject({ ok: false, code: 'SANDBOX_UNAVAILABLE' })
    expect((await run(executor, task)).outcome).toMatchObject({ ok: true })
  })

  it('collects results once, also when a task that waits is cancelled meanwhile', async () => {
    const task = wasmTask(copy)
    // Tasks are pipelined only after short ones. Freeze the clock so that this holds on a busy machine.
    vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    await run(executor, task)
    const stop = new AbortController()
    let collected = 0
    const input = { directory: 'TASK_DIR' as const, files: [inMemory('data.bin', new Uint8Array(9 * MIB))] }
    const first = executor.run(
      { ...task, input },
      {
        signal: new AbortController().signal,
        collect: async ({ data }) => {
          collected++
          stop.abort()
          for await (const _ of data);
        }
      }
    )
    expect((await run(executor, task, stop.signal)).outcome).toMatchObject({ code: 'CANCELLED' })
    expect(await first).toMatchObject({ ok: false, failureClass: 'node' })
    expect(collected).toBe(1)
  })

  it('keeps its elapsed time when restarted by the cancellation of a queued task', async () => {
    let now = performance.now()
    vi.spyOn(performance, 'now').mockImplementation(() => now)
    // A short task enables pipelining.
    await run(executor, quick)
    const [behind, stop] = [new AbortController(), new AbortController()]
    const long = run(executor, { ...quick, entrypoint: 'long.wasm' }, stop.signal, () => {
      if (behind.signal.aborted) return stop.abort()
      now += 10_000
      behind.abort()
    })
    await run(executor, quick, behind.signal)
    const { outcome, live } = await long
    expect(live).toBe('xx')
    expect(outcome.usage.wallMs).toBeCloseTo(10_000)
  })

  it('is not queued behind a restarted task', async () => {
    const two = await createWasmExecutor({ slots: 2, isolation })
    onTestFinished(async () => await two.close())
    vi.spyOn(performance, 'now').mockReturnValue(performance.now())
    await Promise.all([run(two, quick), run(two, quick)])
    let starts = 0
    const long = { ...quick, entrypoint: 'long.wasm', limits: { ...quick.limits, wallMs: 3_600_000 } }
    void run(two, long, undefined, () => (starts += 1))
    await expect.poll(() => starts).toBe(1)
    const behind = new AbortController()
    const [beside] = [run(two, quick), run(two, quick, behind.signal)]
    await beside
    vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 1)
    behind.abort()
    await expect.poll(() => starts).toBe(2)
    const later = await Promise.all([run(two, quick), run(two, quick)])
    expect(later.map(({ outcome }) => outcome.ok)).toEqual([true, true])
  })

  it('cancels a running task and one that waits', async () => {
    const stop = new AbortController()
    const endless = wasmTask(
      command(
        `(i32.store (i32.const 0) (i32.const 1024)) (i32.store (i32.const 4) (i32.const 1))
      (drop (call $write (i32.const 1) (i32.const 0) (i32.const 1) (i32.const 8))) (loop $l (br $l))`,
        '1',
        name('x')
      )
    )
    const running = run(executor, endless, stop.signal, () => {
      stop.abort()
    })
    const waiting = run(executor, wasmTask(copy), stop.signal)
    expect((await running).outcome).toMatchObject({ code: 'CANCELLED', logs: { stdout: 'x' } })
    expect((await waiting).outcome).toMatchObject({ code: 'CANCELLED' })
    expect((await run(executor, wasmTask(copy))).outcome.ok).toBe(true)
  })
})
