import { getEventListeners, once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { cancelledFailure, withoutRun } from '../../../src/runtime/failures.ts'
import { reason } from '../../../src/model/reasons.ts'
import { Admission, type AdmissionLimits } from '../../../src/worker/owner/admission.ts'
import { TwoStores } from '../support.ts'

const ALL: AdmissionLimits = { tasks: 4, memoryMiB: 4096, suspended: false, release: false }

const wasm = (memoryMiB: number) => ({ platform: 'wasm', memoryMiB })

describe('Admission', () => {
  it('finishes a download that exhausts the quota midway', () => {
    const pass = new Admission(4, ALL).prepare()
    pass.withdraw(reason('DISK_QUOTA', 'an image is here packed and unpacked'))
    expect(pass.givesUp.aborted).toBe(false)
  })

  it("aborts on the task's own signal without an owner reason", () => {
    const [admission, recall] = [new Admission(4, ALL), new AbortController()]
    const passes = [admission.prepare(recall.signal), admission.enter(wasm(1), recall.signal)]
    recall.abort('recalled')
    passes.push(admission.enter(wasm(1), recall.signal))
    for (const pass of passes) {
      expect([pass.givesUp.reason, pass.why()]).toEqual(['recalled', undefined])
      pass.leave()
    }
    expect(getEventListeners(recall.signal, 'abort')).toEqual([])
  })

  it('defers to the sandboxes while all slots are allowed', () => {
    const admission = new Admission(4, ALL)
    const passes = Array.from({ length: 20 }, () => admission.enter(wasm(512)))
    expect(passes.every(({ gate }) => gate.isOpen)).toBe(true)
  })

  it('keeps the oldest tasks running when the limit drops', () => {
    const admission = new Admission(4, ALL)
    const passes = Array.from({ length: 4 }, () => admission.enter(wasm(512)))
    admission.set({ ...ALL, tasks: 2 })
    expect(passes.map(({ gate }) => gate.isOpen)).toEqual([true, true, false, false])
    passes[0]?.leave()
    expect(passes.map(({ gate }) => gate.isOpen)).toEqual([true, true, true, false])
    admission.set(ALL)
    expect(passes.every(({ gate }) => gate.isOpen)).toBe(true)
  })

  it('never exceeds the memory limit', () => {
    const admission = new Admission(4, { ...ALL, memoryMiB: 1500 })
    const passes = [1000, 1000, 500].map(memory => admission.enter(wasm(memory)))
    expect(passes.map(({ gate }) => gate.isOpen)).toEqual([true, false, true])
  })

  it('stops backfilling once the oldest task is waiting for memory', () => {
    const admission = new Admission(4, ALL)
    const [small, large, running] = [512, 4096, 3072].map(memory => admission.enter(wasm(memory)))
    small?.leave()
    const late = admission.enter(wasm(512))
    const gates = () => [large, running, late].map(pass => pass?.gate.isOpen)
    expect([gates(), running?.givesUp.aborted]).toEqual([[false, true, false], false])
    running?.leave()
    expect([large?.gate.isOpen, late.gate.isOpen]).toEqual([true, false])

    const full = new Admission(4, ALL)
    const passes = [...Array<number>(8).fill(1024), 4096].map(memory => full.enter(wasm(memory)))
    expect(passes.filter(({ givesUp }) => givesUp.aborted)).toEqual([])
    for (const { leave } of passes) leave()
  })

  it('counts the memory of suspended tasks', () => {
    const admission = new Admission(4, ALL)
    const [large, waiting] = [admission.enter(wasm(4096)), admission.enter(wasm(2048))]
    admission.set({ ...ALL, memoryMiB: 2048 })
    const late = admission.enter(wasm(512))
    expect([large, waiting, late].map(({ gate }) => gate.isOpen)).toEqual([false, false, false])
    large.leave()
    expect([waiting.gate.isOpen, late.gate.isOpen]).toEqual([true, false])
  })

  it('does not suspend a running task for older ones queued in its sandbox', () => {
    const admission = new Admission(2, { ...ALL, tasks: 2 })
    const [first, older, waiting, running] = [3584, 2048, 2048, 512].map(memory => admission.enter(wasm(memory)))
    first?.leave()
    admission.enter(wasm(4096))
    expect([older, waiting, running].map(pass => pass?.gate.isOpen)).toEqual([true, false, true])
    waiting?.leave()
  })

  it('neither suspends nor withdraws a task that runs while an older one waits behind a long one', () => {
    const admission = new Admission(2, { ...ALL, tasks: 2 })
    const passes = [512, 512, 512].map(memory => admission.enter(wasm(memory)))
    const [long, , young] = passes
    for (const pass of [long, young]) pass?.onCpu(1)
    admission.enter({ platform: 'python-wasm', memoryMiB: 512 })
    expect(passes.map(({ gate }) => gate.isOpen)).toEqual([true, false, true])
    for (const { withdraw } of passes) withdraw(reason('DISK_QUOTA', ''))
    expect(passes.map(({ givesUp }) => givesUp.aborted)).toEqual([false, true, false])
    for (const { leave } of passes) leave()
  })

  it('immediately releases a task that exceeds the memory limit', () => {
    const admission = new Admission(4, { ...ALL, memoryMiB: 1500 })
    const [tooLarge, other] = [admission.enter(wasm(1600)), admission.enter(wasm(1000))]
    expect([tooLarge.givesUp.aborted, other.givesUp.aborted, other.gate.isOpen]).toEqual([true, false, true])
    expect(tooLarge.why()).toMatchObject({ code: 'MACHINE_IN_USE' })
  })

  it('shares its limit across platforms', () => {
    const admission = new Admission(4, ALL)
    const passes = ['wasm', 'python-wasm', 'docker'].flatMap(platform =>
      Array.from({ length: 4 }, () => admission.enter({ memoryMiB: 1024, platform }))
    )
    expect(passes.filter(({ gate }) => gate.isOpen)).toHaveLength(4)
  })

  it('never exceeds the core limit', () => {
    const admission = new Admission(4, { ...ALL, cores: 7.2 })
    const passes = [undefined, undefined, 4, 8].map(cores =>
      admission.enter({ memoryMiB: 1, platform: 'docker', cores })
    )
    const used = (): readonly unknown[] => passes.map(({ gate, cores }) => gate.isOpen && cores())
    expect(used()).toEqual([1.8, 1.8, false, false])
    passes.shift()?.leave()
    expect(used()).toEqual([1.8, 4, false])
    // The owner starts using the machine.
    admission.set({ ...ALL, cores: 4 })
    expect(used()).toEqual([1, false, false])
  })

  it('admits as many shares as the GPUs hold', () => {
    const admission = Object.assign(new Admission(20, { ...ALL, tasks: 20 }), { gpuCount: () => 1 })
    const passes = Array.from({ length: 11 }, () => admission.enter({ ...wasm(1), kind: 'command', gpus: 0.1 }))
    expect(passes.map(({ gate }) => gate.isOpen)).toEqual([...Array(10).fill(true), false])
  })

  it('ends GPU tasks at a pause, except those that cannot start again', () => {
    const admission = new Admission(4, ALL)
    const needs = [
      { gpus: 0.5, mayPause: true },
      { gpus: 0.5, kind: 'command', isUnrepeatable: () => true },
      {}
    ] as const
    const passes = needs.map(more => admission.enter({ ...wasm(1), ...more }))
    admission.set({ ...ALL, suspended: true, reason: reason('OWNER_PAUSED', 'paused') })
    expect(passes.map(({ why }) => why()?.code)).toEqual(['OWNER_PAUSED', undefined, undefined])
    for (const pass of passes) pass.leave()
  })

  it('ends GPU tasks when the owner reclaims the GPU', () => {
    const admission = new Admission(4, ALL, 60_000)
    const [begun, other] = [admission.enter({ ...wasm(1), gpus: 1 }), admission.enter(wasm(1))]
    admission.set({ ...ALL, gpus: false })
    const late = admission.enter({ ...wasm(1), gpus: 1 })
    expect([begun, other, late].map(({ gate, givesUp }) => [gate.isOpen, givesUp.aborted])).toEqual([
      [false, true],
      [true, false],
      [false, true]
    ])
    begun.leave()
  })

  it('notifies once per change until unsubscribed', () => {
    const admission = new Admission(1, ALL)
    const pass = admission.enter(wasm(1))
    const notified: boolean[] = []
    const leave = pass.gate.onChange(() => {
      notified.push(pass.gate.isOpen)
    })
    admission.set({ ...ALL, suspended: true })
    admission.set({ ...ALL, suspended: true })
    admission.set(ALL)
    leave()
    admission.set({ ...ALL, suspended: true })
    expect(notified).toEqual([false, true])
  })

  it('releases a suspended task after a timeout, or immediately on request', async () => {
    const slowly = new Admission(1, ALL, 20)
    const pass = slowly.enter(wasm(1))
    slowly.set({ ...ALL, suspended: true })
    await new Promise<void>(resolve => {
      pass.givesUp.addEventListener('abort', () => {
        resolve()
      })
    })
    const atOnce = new Admission(1, ALL, 1_000_000)
    const other = atOnce.enter(wasm(1))
    atOnce.set({ ...ALL, suspended: true, release: true })
    expect(other.givesUp.aborted).toBe(true)
  })

  describe('over time', () => {
    beforeEach(() => {
      vi.useFakeTimers()
    })
    afterEach(() => {
      vi.useRealTimers()
    })

    it('accumulates suspended time across resumes', () => {
      const admission = new Admission(1, ALL, 60_000)
      const pass = admission.enter(wasm(1))
      for (let i = 0; i < 2; i++) {
        admission.set({ ...ALL, suspended: true })
        vi.advanceTimersByTime(29_000)
        admission.set(ALL)
        vi.advanceTimersByTime(100_000)
      }
      expect(pass.givesUp.aborted).toBe(false)
      admission.set({ ...ALL, suspended: true })
      vi.advanceTimersByTime(3000)
      expect(pass.givesUp.aborted).toBe(true)
    })

    it('duty-cycles tasks and notifies them of each change', () => {
      const admission = new Admission(1, { ...ALL, tasks: 1, runShare: 0.2 }, 60_000)
      const { gate, givesUp } = admission.enter(wasm(1))
      let [notified, openMs] = [gate.isOpen, 0]
      const leave = gate.onChange(() => {
        notified = gate.isOpen
      })
      for (let ms = 0; ms < 100_000; ms += 10) {
        vi.advanceTimersByTime(10)
        if (notified) openMs += 10
      }
      expect(openMs).toBeGreaterThan(18_000)
      expect(openMs).toBeLessThan(22_000)
      expect(givesUp.aborted, 'rests are no suspension').toBe(false)
      leave()
      expect(vi.getTimerCount()).toBe(0)
    })

    /** Average cores used by tasks that keep `threads` threads busy whenever allowed. */
    function coresTaken(admission: Admission, threads: number, platform = 'wasm'): number {
      let takenMs = 0
      // Each short task uses little CPU by itself.
      for (let ms = 0; ms < 200_000; ms += 100) {
        const { gate, onCpu, leave } = admission.enter({ platform, memoryMiB: 1 })
        const cpuMs = gate.isOpen ? threads * 100 : 0
        vi.advanceTimersByTime(100)
        onCpu(cpuMs)
        takenMs += cpuMs
        leave()
      }
      return takenMs / 200_000
    }

    it('throttles only runners far above the core limit', () => {
      const lending = (cores: number): Admission => new Admission(4, { ...ALL, tasks: 2, cores })
      expect(coresTaken(lending(2), 5)).toBeCloseTo(2.5, 1)
      expect(coresTaken(lending(2), 2.4)).toBe(2.4)
      expect(coresTaken(new Admission(4, ALL), 5)).toBe(5)
      const shared = lending(4)
      const container = shared.enter({ platform: 'docker', memoryMiB: 1, cores: 2 })
      expect(coresTaken(shared, 5)).toBeCloseTo(2.5, 1)
      expect(container.gate.isOpen).toBe(true)
    })

    it('throttles short containers that evade the limit through fresh cgroups', () => {
      const lending = (): Admission => new Admission(4, { ...ALL, tasks: 1, cores: 2 })
      expect(coresTaken(lending(), 16, 'docker')).toBeCloseTo(2.5, 1)
      expect(coresTaken(lending(), 2, 'docker')).toBe(2)
    })

    it('does not throttle because of a late CPU sample', () => {
      const admission = new Admission(2, { ...ALL, tasks: 2, cores: 8 })
      const passes = [1, 2].map(() => admission.enter({ platform: 'docker', memoryMiB: 1 }))
      for (const { onCpu } of passes) onCpu(0)
      vi.advanceTimersByTime(30_000)
      for (const { onCpu } of passes) onCpu(4 * 30_000)
      expect(passes.map(({ gate }) => gate.isOpen)).toEqual([true, true])
    })

    it('notifies a runner when throttling starts and ends', () => {
      const { gate, onCpu } = new Admission(1, { ...ALL, cores: 1 }).enter(wasm(1))
      const notified: boolean[] = []
      gate.onChange(() => void notified.push(gate.isOpen))
      onCpu(5000)
      onCpu(5000)
      vi.runAllTimers()
      expect(notified).toEqual([false, true])
    })

    it('attributes a release to the owner when the limit drops', () => {
      const admission = new Admission(2, ALL, 60_000)
      const [, second] = [admission.enter(wasm(1)), admission.enter(wasm(1))]
      admission.set({ ...ALL, tasks: 1 })
      admission.enter(wasm(1)).leave()
      vi.advanceTimersByTime(60_000)
      expect(second.why()).toMatchObject({ code: 'MACHINE_IN_USE' })
    })

    it('does not time out a queued task while others run', () => {
      const admission = new Admission(2, { ...ALL, tasks: 1 }, 60_000)
      const [first, second] = [admission.enter(wasm(1)), admission.enter(wasm(1))]
      vi.advanceTimersByTime(600_000)
      expect(second.givesUp.aborted).toBe(false)
      first.leave()
      expect(second.gate.isOpen).toBe(true)
    })
  })
})

it('reserves the default memory for a tiny task, to cover its interpreter', async () => {
  const stores = await TwoStores.open()
  onTestFinished(async () => await stores.close())
  const enter = vi.spyOn(stores.admission, 'enter')
  await stores.run(await stores.attempt(0, await stores.spec({}, { memoryMiB: 1 })))
  expect(enter).toHaveBeenCalledWith(expect.objectContaining({ memoryMiB: 512 }), expect.anything())
})

describe('a worker whose owner paused it', () => {
  let stores: TwoStores
  beforeEach(async () => {
    stores = await TwoStores.open()
  })
  afterEach(async () => {
    await stores.close()
  })

  it('starts nothing and releases the chunk with a reason, without penalty', async () => {
    stores.admission.set({
      tasks: 2,
      memoryMiB: 2048,
      suspended: true,
      release: false,
      reason: { code: 'ON_BATTERY', text: 'runs on battery' }
    })
    const result = await stores.run(await stores.attempt(0, await stores.spec()))
    expect(result).toMatchObject({
      ok: false,
      failureClass: 'transport',
      code: 'CANCELLED',
      message: 'given back: runs on battery',
      givenBack: { code: 'ON_BATTERY' }
    })
    expect(stores.tasks).toEqual([])
  })

  it('reports preemption by an older task as BUSY and counts the time used', async () => {
    const [small, large] = [stores.admission.enter(wasm(512)), stores.admission.enter({ ...wasm(512), cores: 2 })]
    onTestFinished(large.leave)
    stores.admission.set({ tasks: 2, cores: 2, memoryMiB: 2048, suspended: false, release: false })
    stores.app = async (_, { signal }) => {
      const ended = once(signal, 'abort')
      small.leave()
      await ended
      return {}
    }
    const usage = { wallMs: 3_600_000, cpuMs: 0, peakMemoryBytes: 0 }
    stores.outcome = { ...withoutRun(cancelledFailure()), usage }
    const result = await stores.run(await stores.attempt(0, await stores.spec()))
    expect(result).toMatchObject({ code: 'CANCELLED', givenBack: { code: 'BUSY' }, usage })
  })

  it('aborts downloads after a timeout and releases the chunk', async () => {
    const reason = { code: 'OUTSIDE_HOURS', text: 'outside the hours its owner set' } as const
    stores.onFetch = async (_, signal) => {
      stores.admission.set({ tasks: 2, memoryMiB: 2048, suspended: true, release: false, reason })
      await once(signal, 'abort')
      signal.throwIfAborted()
    }
    const result = await stores.run(await stores.attempt(0, await stores.spec()))
    expect(result).toMatchObject({ ok: false, failureClass: 'transport', givenBack: reason })
  })

  it('keeps downloading while suspended only for CPU load', () => {
    vi.useFakeTimers()
    onTestFinished(() => void vi.useRealTimers())
    const admission = new Admission(1, ALL)
    const { givesUp } = admission.prepare()
    admission.set({ ...ALL, suspended: true, reason: { code: 'OTHER_LOAD', text: '' } })
    vi.advanceTimersByTime(600_000)
    expect(givesUp.aborted).toBe(false)
    admission.set({ ...ALL, suspended: true, reason: { code: 'OWNER_PAUSED', text: '' } })
    vi.advanceTimersByTime(60_000)
    expect(givesUp.aborted).toBe(true)
  })
})
