import { beforeAll, describe, expect, it } from 'vitest'
import { typeSurface } from './surface/types.ts'
import { missingFrom, readSnapshot, RELEASES, type Surface } from './surface/surface.ts'

describe('exported types', () => {
  let current: Surface
  beforeAll(() => {
    current = typeSurface(process.cwd())
  })

  it.each(RELEASES)('include all of release %s', async release => {
    expect(missingFrom(current, await readSnapshot(release, 'types'))).toEqual([])
  })
})
