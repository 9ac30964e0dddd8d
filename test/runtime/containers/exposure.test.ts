import { expect, it } from 'vitest'
import { exposureToContainers } from '../../../src/runtime/containers/exposure.ts'

it('admits untrusted containers only where a cgroup limits their memory', () => {
  expect(exposureToContainers(true)).toBeUndefined()
  expect(exposureToContainers(false)?.text).toContain('memory')
})
