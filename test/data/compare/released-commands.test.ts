import { expect, it } from 'vitest'
import { correctedCommand } from '../../../src/data/compare/released-commands.ts'
import { throughCommandOf } from '../../../src/model/through-commands.ts'
import { throughCapabilities } from '../../../src/sdk/receipts/rerun-comparison.ts'
import released from './commands-0.6.json' with { type: 'json' }

const proposals = Object.entries(released).map(
  ([format, tools]) => [format, Object.values(tools).join(' || ')] as const
)

it.each(proposals)('corrects what release 0.6 proposed for %s, and knows it in a receipt', (format, through) => {
  expect(correctedCommand(through)).toBe(format === 'dates' ? through : throughCommandOf(format))
  expect(throughCapabilities({ rules: { '*': { through } } }, undefined)).toEqual([])
})

it("leaves a user's own command alone", () => {
  const through = 'sqlite3 {} "select a || b from t" || cat {}'
  expect(correctedCommand(through)).toBe(through)
  expect(throughCapabilities({ rules: { '*': { through } } }, undefined)).toHaveLength(1)
})
