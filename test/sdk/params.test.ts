import { expect, it } from 'vitest'
import { mergeParams } from '../../src/sdk/jobs/params.ts'

const LEVELS = 20_000

it.each([
  ['value', `app.x=${'['.repeat(LEVELS)}${']'.repeat(LEVELS)}`],
  ['name', `app${'.x'.repeat(LEVELS)}=1`]
])('refuses a parameter whose %s is nested too deeply', (_, given) => {
  expect(() => mergeParams({ partitioner: {}, app: {}, assembler: {} }, [given])).toThrow(
    expect.objectContaining({ code: 'NS_E_TOO_LARGE' })
  )
})
