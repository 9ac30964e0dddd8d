import { beforeAll, describe, expect, it } from 'vitest'
import { declaredSurface } from './surface/declared.ts'
import { missingFrom, readSnapshot, RELEASES, type Surface } from './surface/surface.ts'

/** Reason codes of 7e27023: those that its routes get by translation, and two that nothing reports any more. */
const FORMER_CODES = ['ACCEPTED', 'NO_REVEAL']

describe('exports, codes, commands, flags and routes', () => {
  let current: Surface
  beforeAll(async () => {
    const declared = await declaredSurface(process.cwd())
    current = new Map(declared).set('reason codes', [...(declared.get('reason codes') ?? []), ...FORMER_CODES])
  }, 400_000)

  it.each(RELEASES)('include all of release %s', async release => {
    expect(missingFrom(current, await readSnapshot(release, 'declared'))).toEqual([])
  })
})
