import { expect, it } from 'vitest'
import { holdIdOf } from '../../src/ledger/accounts.ts'
import { channelId, NO_RECEIPT_HASH, signAck, signReceipt } from '../../src/ledger/payment-receipt.ts'
import { MerkleTree } from '../../src/util/merkle-tree.ts'
import { ReceiptCheck } from '../../src/verification/check-receipt.ts'
import { signAttestation } from '../../src/verification/commitment.ts'
import { SEAL_END, sealHead, sealLine } from '../../src/verification/sealed-file.ts'
import { namedSigner } from '../support/signer.ts'

it.each([
  ['12D3KooWabc', 0],
  ['12D3KooWabc has signed for 9000 BYC in all, with receipt 7\n  coordinator 12D3KooWdef', 1]
])('validates the id %j of a coordinator that paid nothing: %i problems', (coordinator, problems) => {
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

it.each([
  [9n, 1],
  [10n, 0],
  [11n, 0]
])('checks a 10-unit result against %i signed units: %i problems', (units, problems) => {
  const [worker, coordinator, hash] = ['worker', 'coordinator', NO_RECEIPT_HASH]
  const signer = namedSigner(worker)
  const id = { jobId: 'j-aaaaaaaaaaaaaaaa', chunk: 0, epoch: 1 }
  const work = { ...id, inputHash: hash, appHash: hash, paramsHash: hash, specHash: hash, resultHash: hash }
  const attestation = signAttestation({ ...work, worker, coordinator, exitCode: 0 }, signer)
  const channel = { payer: coordinator, payee: worker, channel: channelId(coordinator, worker) }
  const paid = signReceipt(
    { ...channel, seq: 1, cumulative: units, prevHash: hash, covers: [holdIdOf(id)], ledger: { seq: 1, hash } },
    namedSigner(coordinator)
  )
  const signatures = { signature: paid.signature, countersignature: signAck(paid.hash, signer) }
  const line = sealLine({ coordinator, body: paid.body, ...signatures, works: [{ ...work, price: '10', attestation }] })
  const tree = new MerkleTree()
  tree.add(line.leaf)
  const coordinators = [{ coordinator, seq: 1, cumulative: String(units), earned: '10', accepted: 1, rejected: 0 }]
  const statement = { worker, at: 0, coordinators, receipts: 1, works: 1, root: tree.root().toString('hex') }
  const check = new ReceiptCheck({ signer, recipe: () => [] })
  const text = `${sealHead('worker', JSON.stringify(statement), '{}', signer)}${line.text}\n${SEAL_END}`
  for (const part of text.trimEnd().split('\n')) check.line(part)
  expect(check.end().count).toBe(problems)
})
