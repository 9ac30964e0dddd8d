import { expect, it } from 'vitest'
import { DelayedMessages, NodeTurn } from '../../src/kernel/turn.ts'

// After a slow write, a turn can hold 32 requests for 4,096 results each.
it('sends any number of delayed messages ahead of new ones', () => {
  const turn = new NodeTurn({ self: 'worker', delayed: new DelayedMessages() }, 0)
  turn.send('stranger', { drain: {} })
  for (let i = 0; i < 600_000; i++) turn.sendWithNext('stranger', { settleRequest: {} })
  turn.sendDelayed(['stranger'])
  expect(turn.sends.length).toBe(600_001)
  expect(turn.sends.at(-1)?.message).toEqual({ drain: {} })
})
