import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import {
  asksToSettle,
  BASE_CREDIT,
  exceedsCredit,
  creditLimit,
  mustDisconnect
} from '../../src/ledger/payment-channel.ts'

const B = BASE_CREDIT

describe('credit', () => {
  it('starts at 1 BYC and grows by half the settled amount, up to a cap', () => {
    expect(creditLimit(B, 0n, 0n)).toBe(3_600_000_000n)
    expect(creditLimit(B, 4n * B, 0n)).toBe(3n * B)
    expect(creditLimit(B, 10_000n * B, 0n)).toBe(50n * B)
    expect(creditLimit(B, 0n, 2n * B)).toBe(0n)
    expect(creditLimit(B, 10_000n * B, 60n * B), 'jobs that were ended in a year').toBe(50n * B)
  })

  it('requests settlement at half the limit, stops at the limit and disconnects at 1.25 times it', () => {
    expect(asksToSettle(B / 2n - 1n, B)).toBe(false)
    expect(asksToSettle(B / 2n, B)).toBe(true)
    expect(asksToSettle(0n, 0n)).toBe(false)
    expect(exceedsCredit(B - 1n, 1n, B)).toBe(false)
    expect(exceedsCredit(B, 1n, B)).toBe(true)
    expect(mustDisconnect((B * 5n) / 4n - 1n, 2, B)).toBe(false)
    expect(mustDisconnect((B * 5n) / 4n, 2, B)).toBe(true)
  })

  it('allows a single chunk above the limit without disconnecting', () => {
    expect(exceedsCredit(0n, 9n * B, B)).toBe(false)
    expect(exceedsCredit(0n, 1n, 0n)).toBe(true)
    expect(mustDisconnect(9n * B, 1, B)).toBe(false)
  })

  it('bounds the loss by the limit or one chunk', async () => {
    await fc.assert(
      fc.property(fc.array(fc.bigInt(1n, 2n * B), { maxLength: 50 }), prices => {
        let outstanding = 0n
        for (const price of prices) if (!exceedsCredit(outstanding, price, B)) outstanding += price
        const dearest = prices[0] ?? 0n
        expect(outstanding <= (dearest > B ? dearest : B)).toBe(true)
      })
    )
  })
})
