import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { FILE_HEADER, FORWARDED_LOG_BYTES, FRAME, FRAME_MAX } from '../../src/runtime/runner/messages.ts'
import { ResultStream } from '../../src/runtime/sandbox/result-stream.ts'
import { FrameDecoder, taskMessage } from '../../src/runtime/sandbox/runner-frames.ts'
import { RunnerProcess } from '../../src/runtime/sandbox/runner-process.ts'
import { TaskSession } from '../../src/runtime/sandbox/task-session.ts'
import type { TaskIo } from '../../src/model/task.ts'
import { heapBytes } from '../support/memory.ts'
import { MIB, pythonTask, scratch } from './support/tasks.ts'

function startShell(script: string, inNamespaces = false): RunnerProcess {
  const command = { file: '/bin/sh', args: ['-c', script], env: {}, inNamespaces, diesWithParent: true }
  const runner = new RunnerProcess(command, { onFrame: () => undefined, onExit: () => undefined })
  onTestFinished(() => runner.kill())
  return runner
}

/** A session whose frames come from the test. */
function begin(wallMs: number, collect: TaskIo['collect'] = () => Promise.resolve()): TaskSession {
  const runner = startShell('read end')
  const task = pythonTask('', { limits: { wallMs, logBytes: 10 } })
  const session = new TaskSession(task, { signal: new AbortController().signal, collect }, runner, 0)
  runner.events.onExit = exit => session.onExit(exit)
  session.start()
  return session
}

function file(path: string, size: number, inline = ''): Buffer {
  const head = Buffer.alloc(FILE_HEADER)
  head.writeUIntLE(size, 0, 6)
  head.writeUInt16LE(path.length, 6)
  return Buffer.concat([head, Buffer.from(path + inline)])
}

function sendLarge(session: TaskSession, path: string): void {
  session.onFrame(FRAME.file, file(path, 5 * FRAME_MAX))
  for (let i = 0; i < 5; i++) session.onFrame(FRAME.data, Buffer.alloc(FRAME_MAX))
}

describe.runIf(process.platform === 'linux')('a compromised runner', () => {
  const useFakeClock = (): void => {
    vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
    onTestFinished(() => void vi.useRealTimers())
  }

  it('gets no more time by sending results', async () => {
    useFakeClock()
    const session = begin(50)
    session.onFrame(FRAME.file, file('a', 0))
    vi.advanceTimersByTime(50)
    vi.useRealTimers()
    expect(session.isDone).toBe(true)
    expect(await session.outcome).toMatchObject({ code: 'TIMEOUT' })
  })

  it('is not timed during result backpressure, and resumes if storing fails', async () => {
    useFakeClock()
    const stored = Promise.withResolvers<undefined>()
    const session = begin(200, async () => await stored.promise)
    session.onFrame(FRAME.file, file('a', 0))
    sendLarge(session, 'b')
    await vi.advanceTimersByTimeAsync(300)
    expect(session.isDone).toBe(false)
    stored.reject(new Error('no room'))
    await vi.advanceTimersByTimeAsync(300)
    expect(session.isDone).toBe(true)
  })

  it('gets backpressure from many empty files', async () => {
    let store = (): void => undefined
    const stored = new Promise<void>(resolve => {
      store = resolve
    })
    const setPaused = vi.fn()
    const results = new ResultStream(() => stored, setPaused)
    for (let i = 0; i < 10_000; i++) results.open(String(i), 0)
    expect(setPaused.mock.calls).toEqual([[true]])
    store()
    await results.finished()
    expect(setPaused.mock.calls).toEqual([[true], [false]])
  })

  it('cannot trigger JSON parsing with a file frame', () => {
    const parse = vi.spyOn(JSON, 'parse')
    expect(begin(20_000).onFrame(FRAME.file, file('a', 0))).toBe(false)
    expect(parse).not.toHaveBeenCalled()
  })

  it.each([
    ['results byte by byte', FRAME.data, 1],
    ['more output than a runner forwards', FRAME.stdout, 2 * FORWARDED_LOG_BYTES],
    ['empty output', FRAME.stderr, 0]
  ])('is killed when it sends %s', (_, kind, bytes) => {
    const session = begin(20_000)
    session.onFrame(FRAME.file, file('a', 100_000))
    expect(session.onFrame(kind, Buffer.alloc(bytes))).toBe(true)
  })

  it('cannot report an out-of-range CPU time', async () => {
    const session = begin(60_000)
    session.onFrame(FRAME.done, Buffer.from(JSON.stringify({ exit: 0, cpuMs: 1e300 })))
    expect(await session.finish()).toMatchObject({ ok: true, usage: { cpuMs: 0 } })
  })

  it('is charged for page tables of memory that it only reads', async () => {
    // Each read allocates a page table but no resident page.
    const script = `
import mmap, time
memory = mmap.mmap(-1, 2 ** 35, mmap.MAP_PRIVATE, mmap.PROT_READ)
memory[::2 ** 21]
time.sleep(60)`
    const runner = startShell(`exec /usr/bin/python3 -c '${script}'`)
    await vi.waitFor(() => expect(runner.residentBytes()).toBeGreaterThan(64 * 2 ** 20))
  })

  it('cannot make a small file retain a large buffer', async () => {
    const kept: number[] = []
    const session = begin(20_000, async ({ data }) => {
      for await (const piece of data) kept.push(piece.buffer.byteLength)
    })
    session.onFrame(FRAME.file, file('a', 1, 'x'))
    await session.finish()
    expect(kept).toEqual([1])
  })

  it('cannot inflate node memory by sending a frame byte by byte', () => {
    const [decoder, onFrame] = [new FrameDecoder(), vi.fn()]
    const head = Buffer.from([0, 0, 0, 0, FRAME.data])
    head.writeUInt32LE(FRAME_MAX)
    decoder.push(head, onFrame)
    const before = heapBytes()
    for (let i = 1; i < FRAME_MAX; i++) decoder.push(Buffer.from('x'), onFrame)
    expect(heapBytes() - before).toBeLessThan(16 * FRAME_MAX)
    decoder.push(Buffer.from('x'), onFrame)
    expect(onFrame.mock.calls.map(([, payload]) => String(payload))).toEqual(['x'.repeat(FRAME_MAX)])
  })

  it('stays stopped for its next task when the one before is finished', async () => {
    const runner = startShell('read end')
    const io = { signal: new AbortController().signal, collect: () => Promise.resolve() }
    const first = new TaskSession(pythonTask(''), io, runner, 0)
    const gate = { isOpen: false, onChange: () => () => undefined }
    const next = new TaskSession(pythonTask(''), { ...io, gate }, runner, 0)
    onTestFinished(() => next.abandon())
    first.start()
    first.onFrame(FRAME.done, Buffer.from('{"exit":0}'))
    next.start()
    const thaw = vi.spyOn(runner, 'thaw')
    await first.finish()
    expect(thaw).not.toHaveBeenCalled()
  })

  it('is killed when it floods stderr', async () => {
    const runner = startShell('exec /usr/bin/head -c 20000000 /dev/zero >&2')
    await runner.exited
    expect(runner.isKilled).toBe(true)
  })
})

it.runIf(process.platform === 'linux')('a runner with too much memory is stopped while its node is busy', async () => {
  const pidFile = join(scratch(), 'pid')
  const hog = 'globalThis.kept = Buffer.alloc(2 ** 28, 1); setInterval(() => {}, 1000)'
  const runner = startShell(
    `printf $$ > ${pidFile}.new; mv ${pidFile}.new ${pidFile}; exec ${process.execPath} -e '${hog}'`
  )
  const io = { signal: new AbortController().signal, collect: () => Promise.resolve() }
  const session = new TaskSession(pythonTask('', { limits: { memoryMiB: 128 } }), io, runner, 0)
  runner.events.onExit = exit => session.onExit(exit)
  session.start()
  const isStopped = (): boolean =>
    existsSync(pidFile) && readFileSync(`/proc/${readFileSync(pidFile, 'utf8')}/stat`, 'utf8').includes(') T ')
  // Busy-wait so that no timer runs on this thread.
  const endMs = performance.now() + 60_000
  while (!isStopped() && performance.now() < endMs);
  expect(isStopped()).toBe(true)
  expect(await session.outcome).toMatchObject({ code: 'MEMORY_EXCEEDED' })
})

it.runIf(process.platform === 'linux')('enforces a memory limit set before the runner PID is known', async () => {
  const pidFile = join(scratch(), 'pid')
  const runner = startShell(`printf $$ > ${pidFile}; echo '"child-pid":' $$ >&3; exec sleep 60`, true)
  runner.limitMemory(1)
  await vi.waitFor(() => expect(readFileSync(`/proc/${readFileSync(pidFile, 'utf8')}/stat`, 'utf8')).toMatch(/\) T /))
})

it.runIf(process.platform === 'linux')('stops reading input for a killed runner', async () => {
  const runner = startShell('exec sleep 60')
  // The file is shorter than declared, so a full read would fail.
  const hostPath = join(scratch(), 'large')
  writeFileSync(hostPath, Buffer.alloc(4 * MIB))
  const [large, later] = [vi.fn(() => Promise.resolve({ hostPath })), vi.fn(() => Promise.resolve(Buffer.alloc(1)))]
  const files = [
    { path: 'large', size: 8 * MIB, content: large },
    { path: 'later', size: 1, content: later }
  ]
  const sent = runner.send(taskMessage(pythonTask('', { input: { directory: 'TASK_DIR', files } })))
  await vi.waitUntil(() => large.mock.calls.length > 0)
  runner.kill()
  await sent
  expect(later).not.toHaveBeenCalled()
})
