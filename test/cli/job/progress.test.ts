import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { JobProgress } from '../../../src/cli/job/job-progress.ts'
import type { JobView } from '../../../src/model/job-view.ts'

const JOB = { state: 'RUNNING', chunks: { total: 10_000, done: 0, failed: 0, active: 0 }, rate: 1, cost: '0' }

let lines: string[]
beforeEach(() => {
  lines = []
  vi.useFakeTimers()
  vi.spyOn(process.stderr, 'write').mockImplementation(part => lines.push(String(part)) > 0)
})
afterEach(() => {
  vi.restoreAllMocks()
  vi.useRealTimers()
})

it('without a TTY, prints about one line per minute and one per phase change', () => {
  const progress = new JobProgress()
  for (let second = 0; second < 3600; second++) {
    progress.show({ ...JOB, chunks: { ...JOB.chunks, done: second } } as unknown as JobView)
    vi.advanceTimersByTime(1000)
  }
  expect(lines.length).toBeGreaterThan(50)
  expect(lines.length).toBeLessThan(70)
  const before = lines.length
  for (const state of ['SETTLING', 'ASSEMBLING', 'COMPLETED', 'COMPLETED'])
    progress.show({ ...JOB, state } as unknown as JobView)
  expect(lines.slice(before)).toHaveLength(3)
})
