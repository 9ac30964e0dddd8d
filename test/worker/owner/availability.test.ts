import { beforeEach, describe, expect, it } from 'vitest'
import { TokenBucket } from '../../../src/util/limits/rate.ts'
import type { Offer } from '../../../src/protocol/control.ts'
import { offeredResources } from '../../../src/worker/eligibility.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { initialWorkerState, type Machine, type WorkerState, WorkerTurn } from '../../../src/worker/state.ts'
import { BoundedMap } from '../../../src/util/bounded-map.ts'
import { handleWorkerEvent } from '../../../src/worker/worker.ts'
import { namedSigner } from '../../support/signer.ts'

const GPU = { model: 'NVIDIA A100', vramMiB: 40_960, driver: '550.1' }
const HARDWARE = {
  cores: 4,
  cpuModel: 'sim',
  arch: 'x64',
  platform: 'linux',
  memoryMiB: 8192,
  memoryAvailableMiB: 8192,
  diskFreeMiB: 10_000,
  gpus: [GPU, { model: 'UHD Graphics', vramMiB: 0, driver: 'i915', unusable: 'not supported' }]
}
const MONDAY_NOON = Date.parse('2026-03-02T12:00:00Z')

describe("a worker's offer", () => {
  let state: WorkerState
  beforeEach(() => {
    state = initialWorkerState(
      namedSigner('w'),
      {
        slots: 4,
        priceLevel: 1000,
        isolation: 'namespaces',
        operator: '',
        hardware: HARDWARE,
        memoryMiB: 8192,
        cores: 4,
        creditLimit: 1n
      },
      { platforms: ['wasm'], runtimes: [], egress: false }
    )
    state.coordinators.set('c', {
      peer: 'c',
      bids: new BoundedMap(1),
      nextHeartbeatMs: Infinity,
      nextOfferMs: Infinity,
      nextSettleRequestMs: 0,
      starts: new TokenBucket(1, 1, 0),
      admitted: true
    })
  })

  function offersAfter(event: Parameters<typeof handleWorkerEvent>[1], now = MONDAY_NOON): readonly Offer[] {
    const turn = new WorkerTurn(state, now)
    handleWorkerEvent(turn, event)
    return turn.sends.flatMap(({ message }) => (message.offer === undefined ? [] : [message.offer]))
  }
  const sees = (machine: Partial<Machine>): readonly Offer[] => offersAfter({ kind: 'machine', machine })

  it('includes egress only for its own coordinator by default', () => {
    const own = { ...state, config: { ...state.config, own: new Set(['mine']) } }
    expect([offeredResources(own, 'mine').egress, offeredResources(own, 'c').egress]).toEqual([true, false])
  })

  it('is resent only on significant changes', () => {
    expect(sees({ speed: 1200, bandwidth: 5_000_000 })).toMatchObject([{ speed: 1200, bandwidth: 5_000_000 }])
    expect(sees({ speed: 1200, bandwidth: 5_500_000 })).toEqual([])
    expect(sees({ bandwidth: 8_000_000 })).toMatchObject([{ bandwidth: 8_000_000 }])
    expect(sees({ hardware: { ...HARDWARE, diskFreeMiB: 9500, memoryAvailableMiB: 1 } })).toEqual([])
    expect(sees({ hardware: { ...HARDWARE, diskFreeMiB: 310 } })).toMatchObject([{ diskMiB: 310 }])
    expect(sees({ hardware: { ...HARDWARE, diskFreeMiB: 260 } })).toEqual([])
    expect(sees({ hardware: { ...HARDWARE, diskFreeMiB: 100 } })).toMatchObject([{ diskMiB: 100 }])
  })

  it('tracks a slowly filling disk', () => {
    const offers = Array.from({ length: 100 }, (_, i) =>
      sees({ hardware: { ...HARDWARE, diskFreeMiB: 10_000 - i * 50 } })
    ).flat()
    expect(offers.length).toBeGreaterThan(3)
    expect(offers.length).toBeLessThan(12)
    expect(offers.at(-1)?.diskMiB).toBeLessThan(5700)
  })

  it('is updated once when the cgroup shrinks', () => {
    const [offer, ...more] = sees({ cores: 0.5, memoryMiB: 1024 })
    expect(more).toEqual([])
    expect(offer).toMatchObject({ cores: 0.5, memoryMiB: 1024 })
    expect(state.owner.allowance).toMatchObject({ cores: 0.5, memoryMiB: 1024 })
  })

  it('scales speed down for a fractional core', () => {
    sees({ speed: 1200 })
    const news = { rules: rulesOf({ profile: 'always', inUse: { cpu: 10 }, idle: { cpu: 10 } }) }
    expect(offersAfter({ kind: 'owner', news })).toMatchObject([{ cores: 0.4, slotsTotal: 1, speed: 480 }])
  })

  it('resumes after a cancelled drain, but not during shutdown', () => {
    expect(offersAfter({ kind: 'drain' })).toEqual([])
    expect(sees({ speed: 7 })).toMatchObject([{ slotsTotal: 0, suspended: { code: 'DRAINING' } }])
    const resumed = offersAfter({ kind: 'owner', news: { command: null } })
    expect(resumed).toMatchObject([{ slotsTotal: 4 }])
    expect(resumed[0]?.suspended).toBeUndefined()
    offersAfter({ kind: 'drain', stops: true })
    expect(offersAfter({ kind: 'owner', news: { command: null } })).toEqual([])
    expect(sees({ speed: 8 })).toMatchObject([{ slotsTotal: 0, suspended: { code: 'DRAINING' } }])
  })

  it('lists only usable GPUs', () => {
    expect(sees({ speed: 1 })).toMatchObject([{ gpus: [GPU.model] }])
    expect(sees({ hardware: { ...HARDWARE, gpus: [] }, numericClass: 'x64 other' })).toMatchObject([
      { gpus: [], numericClass: 'x64 other' }
    ])
  })

  it("respects the owner's disk quota", () => {
    offersAfter({
      kind: 'owner',
      news: { rules: rulesOf({ profile: 'always', diskGib: 2 }), seen: { ...state.owner.seen, diskBytes: 1024 ** 3 } }
    })
    expect(sees({ speed: 2 })).toMatchObject([{ diskMiB: 1024 }])
    expect(sees({ hardware: { ...HARDWARE, diskFreeMiB: 500 } })).toMatchObject([{ diskMiB: 500 }])
  })

  it("includes the time left in the owner's schedule", () => {
    expect(sees({ speed: 3 })).toMatchObject([{ freeFor: 0 }])
    const offers = offersAfter({
      kind: 'owner',
      news: { rules: rulesOf({ profile: 'always', schedule: { timeZone: 'UTC', hours: { monday: ['08:00-14:30'] } } }) }
    })
    expect(offers.at(-1)).toMatchObject({ freeFor: 2.5 * 3_600_000 })
    // Sent immediately, although nothing else changed.
    expect(
      offersAfter({
        kind: 'owner',
        news: {
          rules: rulesOf({ profile: 'always', schedule: { timeZone: 'UTC', hours: { monday: ['08:00-13:00'] } } })
        }
      })
    ).toMatchObject([{ freeFor: 3_600_000 }])
    offersAfter({
      kind: 'owner',
      news: { rules: rulesOf({ profile: 'always', schedule: { timeZone: 'UTC', hours: { monday: ['08:00-14:30'] } } }) }
    })
    expect(offersAfter({ kind: 'tick' }, MONDAY_NOON + 3 * 3_600_000)).toMatchObject([
      { freeFor: 0, slotsTotal: 0, suspended: { code: 'OUTSIDE_HOURS' } }
    ])
  })
})
