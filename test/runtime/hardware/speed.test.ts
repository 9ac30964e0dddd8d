import { describe, expect, it } from 'vitest'
import { measureSpeed, scoreOf, speedKey } from '../../../src/runtime/hardware/speed.ts'
import buildWhenChanged from '../../support/build.ts'

buildWhenChanged()

describe('the speed of a core', () => {
  it('is measured in an abortable subprocess', async () => {
    expect(await measureSpeed(new AbortController().signal)).toBeGreaterThan(10)
    await expect(measureSpeed(AbortSignal.abort())).rejects.toThrow()
  })

  it('is the geometric mean of both benchmarks, with 1000 as the reference', () => {
    expect(scoreOf({ hashMiBPerS: 600, floatStepsPerUs: 200 })).toBe(1000)
    expect(scoreOf({ hashMiBPerS: 1200, floatStepsPerUs: 400 })).toBe(2000)
    expect(scoreOf({ hashMiBPerS: 2400, floatStepsPerUs: 50 })).toBe(1000)
    expect(() => scoreOf({ hashMiBPerS: 0, floatStepsPerUs: 200 })).toThrow()
    expect(() => scoreOf({ hashMiBPerS: NaN, floatStepsPerUs: 200 })).toThrow()
  })

  it('is keyed by CPU model and Node version', () => {
    expect(speedKey({ cpuModel: 'a', arch: 'x64' })).not.toBe(speedKey({ cpuModel: 'b', arch: 'x64' }))
    expect(speedKey({ cpuModel: 'a', arch: 'x64' })).toContain(process.versions.node)
  })
})
