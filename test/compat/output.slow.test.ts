import { beforeAll, describe, expect, it } from 'vitest'
import { outputSurface } from './surface/output.ts'
import { missingFrom, readSnapshot, RELEASES, type Surface } from './surface/surface.ts'

describe('JSON fields and statuses of commands and routes', () => {
  let current: Surface
  beforeAll(async () => {
    current = await outputSurface(process.cwd())
  })

  it.each(RELEASES)('include all of release %s', async release => {
    expect(missingFrom(current, await readSnapshot(release, 'output'))).toEqual([])
  })
})
