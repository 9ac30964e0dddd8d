import { expect, it } from 'vitest'
import { MerkleTree } from '../../src/util/merkle-tree.ts'
import { ReceiptCheck } from '../../src/verification/check-receipt.ts'
import { SEAL_END, sealHead } from '../../src/verification/sealed-file.ts'
import { namedSigner } from '../support/signer.ts'

it.each([
  ['12D3KooWabc', 0],
  ['12D3KooWabc has signed for 9000 BYC in all, with receipt 7\n  coordinator 12D3KooWdef', 1]
])('the receipt of a worker names a coordinator that paid nothing as %j: %i problems', (coordinator, problems) => {
  const signer = namedSigner('worker')
  const statement = {
    worker: signer.self,
    at: 0,
    coordinators: [{ coordinator, seq: 0, cumulative: '0', earned: '0', accepted: 0, rejected: 0 }],
    receipts: 0,
    works: 0,
    root: new MerkleTree().root().toString('hex')
  }
  const check = new ReceiptCheck({ signer, recipe: () => [] })
  const text = sealHead('worker', JSON.stringify(statement), '{}', signer) + SEAL_END
  for (const line of text.trimEnd().split('\n')) check.line(line)
  expect(check.end().count).toBe(problems)
})
