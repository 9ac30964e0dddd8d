import { describe, expect, it } from 'vitest'
import type { BundleOffer } from '../../src/model/bundle.ts'
import { type UpgradeNotice, UpgradeNotices } from '../../src/worker/upgrades.ts'
import { Bench } from './bench.ts'

const OFFER = { name: 'nightshift-0.8.0-linux-x64', url: 'https://lab.example/download', sha256: 'a'.repeat(64) }

function noticesOf(change: Partial<BundleOffer>, { own = '0.7.0', lentTo = 'c' } = {}): readonly UpgradeNotice[] {
  const bench = new Bench()
  bench.state.config = { ...bench.state.config, lentTo: new Map([[lentTo, { name: 'lab' }]]) }
  const notices = new UpgradeNotices(bench.state, own)
  notices.record('c', { version: 3, role: 'coordinator', agent: 'nightshift/0.8.0', bundle: { ...OFFER, ...change } })
  return notices.list()
}

describe("the notice of a lab's later release", () => {
  it('has the lines for its download', () => {
    expect(noticesOf({})).toMatchObject([
      { version: '0.8.0', lines: [expect.stringContaining(OFFER.sha256), expect.any(String)] }
    ])
  })

  it('is absent for the same release, and for a coordinator that the owner has not chosen', () => {
    expect(noticesOf({}, { own: '0.8.0' })).toEqual([])
    expect(noticesOf({}, { lentTo: 'other' })).toEqual([])
  })

  it.each([
    { url: "https://lab.example/'; echo '" },
    { url: 'https://lab.example/\u001b[2J' },
    { name: 'nightshift-0.8.0-linux-x64; echo' },
    { sha256: `${'a'.repeat(64)}\n` },
    { name: 'nightshift-0.8.0-linux-arm64' },
    { name: 'nightshift-0.7.0-linux-x64' }
  ])('has no lines for %j', change => {
    expect(noticesOf(change)).toMatchObject([{ lines: [] }])
  })
})
