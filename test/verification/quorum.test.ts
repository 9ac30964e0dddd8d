import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { holdIdOf } from '../../src/ledger/accounts.ts'
import { merkleRoot } from '../../src/util/merkle-tree.ts'
import { commitment, opensCommitment } from '../../src/verification/commitment.ts'
import { decideByMajority, decideByQuorum } from '../../src/verification/credibility.ts'
import {
  CIRCUIT_OPEN_MS,
  circuitOf,
  isBanned,
  newWorkerReputation,
  passesOf,
  STRIKE_WINDOW_MS,
  withNodeFailure,
  withPass,
  withStrike
} from '../../src/verification/worker-reputation.ts'

describe('voting on revealed results', () => {
  it('waits for the quorum', () => {
    expect(decideByQuorum(['a'], 2)).toEqual({ kind: 'wait', missing: 1 })
    expect(decideByQuorum(['a', 'a'], 2)).toEqual({ kind: 'agreed', value: 'a' })
  })

  it('settles a disagreement by reference run, not by majority', () => {
    expect(decideByQuorum(['a', 'b', 'a'], 2)).toEqual({ kind: 'dispute', values: 2 })
  })

  it('falls back to a majority without a trusted result', () => {
    const [a, b] = ['a', 'b']
    expect(decideByMajority([a], 1).kind).toBe('wait')
    expect(decideByMajority([a, b], 1).kind).toBe('wait')
    expect(decideByMajority([a, b, a], 1)).toMatchObject({ kind: 'agreed', value: 'a' })
    expect(decideByMajority([a, b, a, b], 1).kind).toBe('wait')
    expect(decideByMajority([a, b, a, a], 3).kind).toBe('wait')
    expect(decideByMajority([a, b, a, a, a], 3)).toMatchObject({ kind: 'agreed', value: 'a' })
  })
})

describe('commitments', () => {
  const attempt = { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 3, epoch: 2 }
  const bytes32 = fc.uint8Array({ minLength: 32, maxLength: 32 })

  it('bind the result, attempt and worker', async () => {
    await fc.assert(
      fc.property(bytes32, bytes32, fc.nat(31), fc.integer({ min: 1, max: 255 }), (result, nonce, at, flip) => {
        const made = commitment(attempt, 'worker', result, nonce)
        const other = Uint8Array.from(result, (byte, i) => (i === at ? byte ^ flip : byte))
        expect(opensCommitment(made, attempt, 'worker', result, nonce)).toBe(true)
        expect(opensCommitment(made, attempt, 'worker', other, nonce)).toBe(false)
        expect(opensCommitment(made, attempt, 'copier', result, nonce)).toBe(false)
        expect(opensCommitment(made, { ...attempt, epoch: 3 }, 'worker', result, nonce)).toBe(false)
      })
    )
  })

  it('give a different hold to every attempt, and a root that depends on every leaf', async () => {
    expect(holdIdOf(attempt)).not.toBe(holdIdOf({ ...attempt, epoch: 3 }))
    await fc.assert(
      fc.property(fc.array(bytes32, { minLength: 1, maxLength: 9 }), fc.nat(8), (leaves, pick) => {
        const at = pick % leaves.length
        const changed = leaves.map((leaf, i) => (i === at ? Uint8Array.from(leaf, byte => byte ^ 1) : leaf))
        expect(Buffer.compare(merkleRoot(leaves), merkleRoot(changed))).not.toBe(0)
        expect(Buffer.compare(merkleRoot(leaves), merkleRoot([...leaves, new Uint8Array(32)]))).not.toBe(0)
      })
    )
  })
})

describe('reputation', () => {
  it('bans after two strikes within the window only', () => {
    const once = withStrike(newWorkerReputation('g'), 1000)
    expect(isBanned(once, 1000)).toBe(false)
    expect(isBanned(withStrike(once, 2000), 2000)).toBe(true)
    expect(isBanned(withStrike(once, 2000 + STRIKE_WINDOW_MS), 2000 + STRIKE_WINDOW_MS)).toBe(false)
  })

  it('evicts minor apps before proven ones to stay bounded', () => {
    let reputation = withPass(withPass(newWorkerReputation('g'), 'proven', 1), 'proven', 2)
    for (let app = 0; app < 200; app++) reputation = withPass(reputation, `app ${app}`, 3 + app)
    expect([passesOf(reputation, 'proven', 300), passesOf(reputation, 'app 199', 300)]).toEqual([2, 1])
    expect(Object.keys(reputation.apps).length).toBeLessThan(50)
  })

  it("bans for all users only if a strike also comes from the owner's app", () => {
    const struck = (...members: (string | undefined)[]) =>
      members.reduce((reputation, member, i) => withStrike(reputation, 1000 + i, member), newWorkerReputation('g'))
    const byOne = struck('eve', 'eve', 'eve')
    expect([isBanned(byOne, 2000), isBanned(byOne, 2000, 'zoe'), isBanned(byOne, 2000, 'eve')]).toEqual([
      false,
      false,
      true
    ])
    const inTurns = struck('eve', 'zoe', 'eve', 'bob')
    expect(['eve', 'zoe', 'app sim'].map(accuser => isBanned(inTurns, 2000, accuser))).toEqual([true, false, false])
    for (const members of [
      ['eve', 'zoe', 'app sim'],
      ['eve', undefined],
      [undefined, 'eve', 'eve']
    ])
      expect(isBanned(struck(...members), 2000, 'ada')).toBe(true)
  })

  it('opens the circuit after node failures in three jobs, and closes it on success', () => {
    const failing = ['j1', 'j1', 'j2', 'j3'].reduce(
      (reputation, job) => withNodeFailure(reputation, job, 1000),
      newWorkerReputation('g')
    )
    expect(circuitOf(failing, 1001)).toBe('open')
    expect(circuitOf(failing, 1000 + CIRCUIT_OPEN_MS)).toBe('half-open')
    expect(circuitOf(withNodeFailure(failing, 'j4', 1_000_000), 1_000_001)).toBe('open')
    expect(circuitOf(withPass(failing, 'app', 0), 1001)).toBe('closed')
  })
})
