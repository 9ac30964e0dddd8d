import { Value } from '@sinclair/typebox/value'
import { expect, it } from 'vitest'
import { normaliseManifest } from '../../../src/data/blocks/manifest.ts'
import { TaskSpecSchema } from '../../../src/model/task.ts'

it('rejects an entrypoint too long for workers, which would cause endless re-leasing', () => {
  const read = (entrypoint: string) => () =>
    normaliseManifest({ name: 'a', version: '1.0', platform: 'wasm', entrypoint }, '', { files: [entrypoint] }, 'it')
  const path = (parts: number): string => `${'🙂'.repeat(60)}/`.repeat(parts) + 'a.wasm'
  expect(read(path(2))).not.toThrow()
  expect(Value.Check(TaskSpecSchema.properties.entrypoint, path(3))).toBe(false)
  expect(read(path(3))).toThrow('entrypoint')
})
