import { beforeAll, describe, expect, it } from 'vitest'
import { declaredSurface } from './surface/declared.ts'
import { missingFrom, readSnapshot, RELEASES, type Surface } from './surface/surface.ts'

describe('exports, codes, commands, flags and routes', () => {
  let current: Surface
  beforeAll(async () => {
    current = await declaredSurface(process.cwd())
  })

  it.each(RELEASES)('include all of release %s', async release => {
    expect(missingFrom(current, await readSnapshot(release, 'declared'))).toEqual([])
  })
})
