import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { Admission, type AdmissionPermit } from '../../../src/worker/owner/admission.ts'

beforeEach(() => void vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] }))
afterEach(() => void vi.useRealTimers())

const machine = (tasks: number) => new Admission(tasks, { tasks, memoryMiB: 4096, suspended: false, release: false })
const command = (job: string, priority = 0, gpus = 0) => ({
  kind: 'command' as const,
  platform: 'host',
  memoryMiB: 1,
  slots: 1,
  gpus,
  share: { job, priority },
  isOwners: true
})

/** Runs jobs that never end, each with a lane per slot whose next command comes a step late. Returns their shares. */
function shares(slots: number, jobs: readonly { priority?: number; steps: number }[]): number[] {
  const admission = machine(slots)
  const used = jobs.map(() => 0)
  const lanes = jobs.flatMap((job, index) =>
    Array.from({ length: slots }, () => ({ ...job, index, left: 0, permit: undefined as AdmissionPermit | undefined }))
  )
  for (let step = 0; step < 4000; step++) {
    for (const lane of lanes.filter(({ permit }) => permit === undefined)) {
      lane.permit = admission.enter(command(`j-${lane.index}`, lane.priority))
      lane.left = lane.steps
    }
    vi.advanceTimersByTime(400)
    for (const lane of lanes.filter(({ permit }) => permit?.gate.isOpen)) {
      used[lane.index]!++
      if (--lane.left > 0) continue
      lane.permit?.leave()
      lane.permit = undefined
    }
  }
  return used.map(steps => steps / used.reduce((a, b) => a + b))
}

it.each([1, 3])('gives jobs with long and short commands equal time on %i slots', slots => {
  expect(shares(slots, [{ steps: 100 }, { steps: 10 }])[0]).toBeCloseTo(0.5, 1)
})

it('leaves a tenth of the time to lower priorities', () => {
  const [low] = shares(2, [{ steps: 10 }, { steps: 10, priority: 5 }])
  expect(low).toBeGreaterThan(0.08)
  expect(low).toBeLessThan(0.12)
})

it('starts an urgent command before older app tasks', () => {
  const admission = machine(1)
  const first = admission.enter(command('j-first'))
  const app = admission.enter({ platform: 'wasm', memoryMiB: 1, share: { job: 'j-app', priority: 0 } })
  const urgent = admission.enter(command('j-urgent', 1))
  expect(urgent.waitsFor()).toContain('j-first')
  first.leave()
  expect([app.gate.isOpen, urgent.gate.isOpen]).toEqual([false, true])
  urgent.leave()
  vi.advanceTimersByTime(1000)
  expect(app.gate.isOpen).toBe(true)
})

it('gives no slot to a command that waits for a GPU', () => {
  const admission = machine(2)
  admission.gpuCount = () => 1
  const [training, next] = [1, 2].map(() => admission.enter(command('j-gpu', 50, 1)))
  const cpu = admission.enter(command('j-cpu'))
  expect([training, next, cpu].map(permit => permit?.gate.isOpen)).toEqual([true, false, true])
  expect(next?.waitsFor()).toContain('GPUs')
  training?.leave()
  expect(next?.gate.isOpen).toBe(true)
})
