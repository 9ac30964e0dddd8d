import { describe, expect, it } from 'vitest'
import { nodesOfEachTest } from '../../support/nodes-of-test.ts'

describe('jobs on untrusted worker processes', () => {
  const { start } = nodesOfEachTest()

  it('rejects a second coordinator on the same data directory', async () => {
    await start('coordinator', 'c')
    await expect(start('coordinator', 'c')).rejects.toThrow('NS_E_DATA_LOCKED')
  })
})
