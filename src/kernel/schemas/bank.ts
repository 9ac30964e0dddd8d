import { boolean, equivocationProof, list, number, object, optional, text, tuple, units } from './fields.ts'

const ownership = object({ worker: text, owner: text, signature: text })
const agreement = object({
  body: text,
  signature: text,
  belongings: list(ownership),
  answer: optional(object({ accepted: boolean, signature: text }))
})
const redemption = object({
  bank: text,
  payer: text,
  payee: text,
  receipt: text,
  seq: number,
  amount: units,
  redeemed: units,
  signature: text
})
const totals = list(tuple([text, units]))

/** Stored records of the bank and of netting. Nothing writes them; they are kept whole and verified. */
export const BANK_SCHEMAS = {
  redeemed: redemption,
  // A bare integer, which may exceed a double.
  'netted-elsewhere': number,
  'channel-offsets': object({ netted: units, redeemed: totals }),
  netting: object({ seq: number, hash: text, last: optional(text), open: optional(text), netted: totals }),
  netted: agreement,
  belonging: ownership,
  proof: equivocationProof,
  'double-use': object({ redemption, receipt: object({ body: text, signature: text }), netting: agreement }),
  'worker-netting': agreement
}
