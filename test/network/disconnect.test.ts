import { describe, expect, it } from 'vitest'
import { startPair, until } from './support/nodes.ts'

describe('Transport.disconnect', () => {
  it('closes the connection and reports the reason', async () => {
    const { a, b } = await startPair()
    a.transport.disconnect(b.transport.self, 'it lied')
    expect(a.downs[0]).toEqual({ peer: b.transport.self, why: 'it lied' })
    await until(() => b.downs.length === 1)
  })
})
