import { expect, it, onTestFinished } from 'vitest'
import { LedgerAccess } from '../../src/coordinator/access/ledger.ts'
import type { CoordinatorEvent } from '../../src/coordinator/events.ts'
import { topUp } from '../../src/coordinator/billing/funds.ts'
import { Turn } from '../../src/coordinator/turn.ts'
import type { Store } from '../../src/model/services.ts'
import { systemClock, systemRandom } from '../../src/node/system-services.ts'
import { Coupons } from '../../src/service/coupons.ts'
import { Bench } from '../coordinator/support.ts'

it('pays a coupon once across a crash and journal pruning', async () => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const { state, store } = bench.io
  let node: 'ends at the next payment' | 'has ended' | 'runs' = 'ends at the next payment'
  const ofNode: Store = {
    get: async key => await store.get(key),
    range: bounds => store.range(bounds),
    close: async () => await store.close(),
    batch: async writes => {
      if (node === 'has ended') throw new Error(node)
      await store.batch(writes)
    }
  }
  const request = async (event: CoordinatorEvent): Promise<void> => {
    const turn = new Turn(state, bench.now)
    if (event.kind === 'top-up') topUp(turn, event)
    await store.batch(turn.writes())
    if (node !== 'runs') node = 'has ended'
  }
  const ledger = new LedgerAccess({ ...bench.io, request })
  const coupons = new Coupons(ofNode, systemClock, systemRandom, ledger)
  const { code } = await coupons.create('25')
  await expect(coupons.redeem('eve', code)).rejects.toThrow('has ended')
  node = 'runs'
  for (const _ of [1, 2]) {
    state.ledger.takeCheckpoint(bench.now, state.signer)
    await ledger.topUp('1', { user: 'zoe' })
  }
  const { seq = 0, hash = '' } = state.ledger.snapshot().checkpoints[0] ?? {}
  state.ledger.prune({ seq, hash })
  expect(await coupons.redeem('eve', code)).toMatchObject({ amount: '25', redeemedBy: 'eve' })
  expect(ledger.accounts()).toContainEqual(expect.objectContaining({ id: 'user:eve', balance: '25' }))
})
