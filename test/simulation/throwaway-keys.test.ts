import { expect, it } from 'vitest'
import { STRANGER_SHARE } from '../../src/verification/worker-reputation.ts'
import { throwawayKeys } from './throwaway-keys.ts'

it('keys that are used once get no more tries than the share of newcomers, also by copies of late chunks', () => {
  const { record, tries } = throwawayKeys({ seed: 1, chunkCount: 40, hosts: 10, keysOfHost: 16 })
  expect(record.state).toBe('COMPLETED')
  expect(tries).toBeLessThanOrEqual(STRANGER_SHARE * 40)
})
