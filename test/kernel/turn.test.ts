import { expect, it } from 'vitest'
import { DelayedMessages, NodeTurn } from '../../src/kernel/turn.ts'

// a turn after a long write can have 32 requests for 4,096 results each
it('sends any number of messages that have waited, ahead of the others', () => {
  const turn = new NodeTurn({ self: 'worker', delayed: new DelayedMessages() }, 0)
  turn.send('stranger', { drain: {} })
  for (let i = 0; i < 600_000; i++) turn.sendWithNext('stranger', { settleRequest: {} })
  turn.sendDelayed(['stranger'])
  expect(turn.sends.length).toBe(600_001)
  expect(turn.sends.at(-1)?.message).toEqual({ drain: {} })
})
