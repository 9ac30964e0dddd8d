import { execFileSync } from 'node:child_process'
import { tmpdir } from 'node:os'
import { expect, onTestFinished, test, vi } from 'vitest'
import { RunWatch, type Watched } from '../../../src/runtime/run-watch.ts'
import type { Limits, RunGate } from '../../../src/model/task.ts'
import { MIB, scratch } from '../support/tasks.ts'

const LIMITS: Limits = { wallMs: 60_000, memoryMiB: 64, outputBytes: MIB, outputFiles: 10, logBytes: 1024 }

/** Watches a program whose checks and control calls never resolve. */
function watched(dir: string, signal: AbortSignal, gate?: RunGate): { watch: RunWatch; kill: Watched['kill'] } {
  const kill = vi.fn()
  const { promise, resolve } = Promise.withResolvers<undefined>()
  const never = async (): Promise<undefined> => await promise
  onTestFinished(() => resolve(undefined))
  const program = { dir, check: never, limitCores: never, setPaused: never, kill }
  const watch = new RunWatch({ limits: LIMITS, signal, gate }, program)
  onTestFinished(() => watch.end())
  return { watch, kill }
}

test('kills a program even while pausing it hangs', async () => {
  const cancelled = new AbortController()
  const { kill } = watched(tmpdir(), cancelled.signal, { isOpen: false, onChange: () => () => undefined })
  // Let the pause begin.
  await Promise.resolve()
  cancelled.abort()
  expect(kill).toHaveBeenCalled()
})

test('kills a program that keeps computing while paused, but lets system calls finish', async () => {
  const limitCores = vi.fn(() => Promise.resolve(undefined))
  const program = { dir: tmpdir(), check: limitCores, limitCores, setPaused: limitCores, kill() {}, cpuMs: 60_000 }
  const gate = { isOpen: false, onChange: () => () => undefined }
  const watch = new RunWatch({ limits: LIMITS, signal: new AbortController().signal, gate }, program)
  onTestFinished(() => watch.end())
  for (const moreMs of [5000, 6000]) {
    limitCores.mockClear()
    await vi.waitFor(() => expect(limitCores.mock.calls.length).toBeGreaterThan(4))
    expect(watch.stopped).toBeUndefined()
    program.cpuMs += moreMs
  }
  await vi.waitFor(() => expect(watch.stopped).toMatchObject({ code: 'CANCELLED' }))
})

// Mounting requires root.
test.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  'detects a full disk while a usage check is blocked',
  async () => {
    const dir = scratch()
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=100m', 'tmpfs', dir])
    onTestFinished(() => void execFileSync('umount', [dir]))
    const { watch } = watched(dir, new AbortController().signal)
    await vi.waitFor(() => expect(watch.stopped).toMatchObject({ code: 'DISK_FULL' }))
  }
)

test('limits concurrent scans so they cannot exhaust the thread pool', async () => {
  vi.useFakeTimers()
  const { promise, resolve } = Promise.withResolvers<undefined>()
  const check = vi.fn(async () => await promise)
  const bounds = { limits: LIMITS, signal: new AbortController().signal, gate: undefined }
  const program = { dir: tmpdir(), check, limitCores: () => promise, setPaused: check, kill: () => undefined }
  const watches = Array.from({ length: 4 }, () => new RunWatch(bounds, program))
  onTestFinished(() => {
    for (const watch of watches) watch.end()
    resolve(undefined)
    vi.useRealTimers()
  })
  // A scan from an earlier test may still be running.
  await vi.waitFor(() => expect(check).toHaveBeenCalledTimes(2))
  await vi.advanceTimersByTimeAsync(150)
  expect(check).toHaveBeenCalledTimes(2)
})
