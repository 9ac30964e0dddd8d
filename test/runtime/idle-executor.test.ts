import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { IdleTimeoutExecutor } from '../../src/runtime/idle-timeout-executor.ts'
import type { Executor, Task, TaskIo, TaskOutcome } from '../../src/model/task.ts'

const TASK = {} as Task
const IO = {} as TaskIo
const DONE = {} as TaskOutcome

describe('an idle executor', () => {
  let calls: string[] = []
  let end: (outcome: TaskOutcome) => void = () => undefined
  let executor: IdleTimeoutExecutor

  beforeEach(() => {
    vi.useFakeTimers()
    calls = []
    const inner: Executor = {
      platform: 'wasm',
      isolation: 'namespaces',
      selfTest: async () => undefined,
      run: async () => {
        calls.push('run')
        return await new Promise(resolve => {
          end = resolve
        })
      },
      expectTask: async () => {
        calls.push('expect')
      },
      setSuspended: async resting => {
        calls.push(resting ? 'rest' : 'ready')
      },
      close: async () => {
        calls.push('close')
      }
    }
    executor = new IdleTimeoutExecutor(
      inner,
      error => {
        throw error
      },
      1000
    )
  })
  afterEach(async () => {
    await executor.close()
    vi.useRealTimers()
  })

  async function runOnce(): Promise<void> {
    const running = executor.run(TASK, IO)
    await vi.advanceTimersByTimeAsync(5000)
    end(DONE)
    await running
  }

  it('suspends after the idle timeout, and stays awake during a task', async () => {
    await runOnce()
    expect(calls).toEqual(['ready', 'run'])
    await vi.advanceTimersByTimeAsync(999)
    expect(calls).toEqual(['ready', 'run'])
    await vi.advanceTimersByTimeAsync(1)
    expect(calls).toEqual(['ready', 'run', 'rest'])
    await runOnce()
    expect(calls).toEqual(['ready', 'run', 'rest', 'ready', 'run'])
  })

  it('is not woken by a task while explicitly suspended', async () => {
    await executor.setSuspended(false)
    expect(calls).toEqual([])
    await executor.setSuspended(true)
    await runOnce()
    expect(calls).toEqual(['rest', 'run'])
    await executor.setSuspended(false)
    expect(calls).toEqual(['rest', 'run', 'ready'])
    await vi.advanceTimersByTimeAsync(1000)
    expect(calls.at(-1)).toBe('rest')
  })

  it('forwards capacity changes while awake', async () => {
    await runOnce()
    await executor.setSuspended(false)
    expect(calls).toEqual(['ready', 'run', 'ready'])
  })

  it('wakes for an expected task and suspends if none arrives', async () => {
    await executor.expectTask('app')
    await vi.advanceTimersByTimeAsync(1000)
    expect(calls).toEqual(['ready', 'expect', 'rest'])
    await executor.setSuspended(true)
    await executor.expectTask('app')
    expect(calls).toEqual(['ready', 'expect', 'rest', 'rest'])
  })

  it('cannot be kept awake by repeated job announcements', async () => {
    await runOnce()
    await vi.advanceTimersByTimeAsync(999)
    await executor.expectTask('app')
    await vi.advanceTimersByTimeAsync(1)
    expect(calls.at(-1)).toBe('rest')
  })

  it('clears its timer on close', async () => {
    await executor.close()
    expect(vi.getTimerCount()).toBe(0)
  })
})
