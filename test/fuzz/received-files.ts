import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fromString } from 'uint8arrays/from-string'
import { toString } from 'uint8arrays/to-string'
import { checkReceiptFile } from '../../src/sdk/receipts/check.ts'
import { ImageTree } from '../../src/runtime/images/image-tree.ts'
import { unpackLayer } from '../../src/runtime/images/unpack-layer.ts'
import { holdIdOf } from '../../src/ledger/accounts.ts'
import { channelId, NO_RECEIPT_HASH, signAck, signReceipt } from '../../src/ledger/payment-receipt.ts'
import { NightshiftError } from '../../src/model/errors.ts'
import { readJoinCode, writeJoinCode } from '../../src/network/join-code.ts'
import { MerkleTree } from '../../src/util/merkle-tree.ts'
import { ReceiptCheck } from '../../src/verification/check-receipt.ts'
import { signAttestation } from '../../src/verification/commitment.ts'
import { checkEvidence, evidenceOf, readEvidence } from '../../src/verification/evidence.ts'
import { SEAL_END, sealHead, sealLine } from '../../src/verification/sealed-file.ts'
import { tar } from '../containers/support/image.ts'
import { simulatedJob } from '../simulation/jobs.ts'
import { SimulatedNetwork } from '../simulation/network.ts'
import { receiptOf } from '../simulation/receipt.ts'
import { namedSigner } from '../support/signer.ts'
import { mutateBytes, mutateJson, mutateText } from './mutate.ts'
import type { Target } from './run.ts'
import { accepts, acceptsAsync } from './verdicts.ts'

/** Fuzzes join codes with a valid checksum over a mutated payload. */
export function joinCodes(): Target {
  const code = writeJoinCode({
    addresses: ['/ip4/192.0.2.7/tcp/4600', '/ip6/2001:db8::1/tcp/4600'],
    endsAt: 1_900_000_000,
    secret: new Uint8Array(16),
    networkKey: new Uint8Array(32)
  })
  const content = fromString(code, 'base58btc').subarray(0, -4)
  return {
    name: 'join codes',
    every: 1,
    feed: dice => {
      const changed = mutateBytes(dice, content)
      const check = createHash('sha256').update(changed).digest().subarray(0, 4)
      return accepts(() => readJoinCode(toString(Buffer.concat([changed, check]), 'base58btc')), NightshiftError)
    }
  }
}

/** Fuzzes layer extraction, which must not write outside its directory. */
export async function layers(): Promise<Target> {
  const parent = await mkdtemp(join(tmpdir(), 'nightshift-fuzz-'))
  const whole = await tar([
    { name: 'bin/app', content: 'hello' },
    { name: 'bin/.wh.old', content: '' },
    { name: 'lib', linkname: '../outside', type: 'symlink' },
    { name: 'lib/file', content: 'x'.repeat(700) }
  ])
  return {
    name: 'image layers',
    every: 200,
    feed: async dice => {
      const dir = await mkdtemp(join(parent, 'layer-'))
      const [packed, unpacked] = [join(dir, 'layer.tar'), join(dir, 'layer')]
      await writeFile(packed, mutateBytes(dice, whole))
      try {
        const taken = await acceptsAsync(async () => {
          const tree = new ImageTree()
          await tree.apply(await unpackLayer(packed, unpacked, new AbortController().signal), unpacked)
          await tree.build(join(dir, 'root'))
        })
        if (existsSync(join(dir, 'outside'))) throw new Error('a file left the image')
        return taken
      } finally {
        await rm(dir, { recursive: true, force: true })
      }
    },
    close: async () => {
      await rm(parent, { recursive: true, force: true })
    }
  }
}

/** Fuzzes job receipts by mutating and resealing a line, or corrupting the text. */
export async function jobReceipts(): Promise<Target> {
  const dir = await mkdtemp(join(tmpdir(), 'nightshift-fuzz-'))
  const file = join(dir, 'receipt.json')
  const network = new SimulatedNetwork(7)
  for (const name of ['w1', 'w2', 'w3']) network.addWorker(name, { taskMs: 50 })
  network.submit(simulatedJob('j-aaaaaaaaaaaaaaaa', { replicas: undefined }, 90_000_000_000n), 5)
  network.run(10_000_000)
  const lines = (await receiptOf(network, 'j-aaaaaaaaaaaaaaaa')).split('\n')
  const sealed = lines.flatMap((line, at) => (line.startsWith('{') && line.includes('"check":') ? [at] : []))
  return {
    name: 'receipts of jobs',
    every: 100,
    feed: async dice => {
      const changed = [...lines]
      const at = dice.pick(sealed)
      if (dice.chance(0.6)) {
        const { check: _, ...body } = JSON.parse((lines[at] ?? '').replace(/,$/, '')) as Record<string, unknown>
        const mutated = { chunk: 0, ...(mutateJson(dice, body) as object) }
        changed[at] = sealLine(mutated).text + ((lines[at] ?? '').endsWith(',') ? ',' : '')
      }
      const text = Buffer.from(changed.join('\n'))
      await writeFile(file, dice.chance(0.3) ? mutateBytes(dice, text) : text)
      return (await checkReceiptFile(file, namedSigner('coordinator'))).problems.count === 0
    },
    close: async () => {
      await rm(dir, { recursive: true, force: true })
    }
  }
}

const HASH = 'a'.repeat(64)
const WORK = {
  jobId: 'j-aaaaaaaaaaaaaaaa',
  chunk: 7,
  epoch: 1,
  inputHash: HASH,
  appHash: HASH,
  paramsHash: HASH,
  specHash: HASH,
  resultHash: HASH
}

/** Fuzzes third-party evidence against a worker. */
export function evidence(): Target {
  const ran = (worker: string, resultHash: string) => {
    const attestation = { ...WORK, worker, coordinator: 'c', resultHash, exitCode: 0 }
    return [attestation, signAttestation(attestation, namedSigner(worker))] as const
  }
  const sample = evidenceOf(...ran('liar', HASH), ...ran('c', 'b'.repeat(64)))
  return {
    name: 'evidence',
    every: 1,
    feed: dice => {
      const shown = dice.chance(0.95) ? mutateJson(dice, sample) : sample
      return accepts(() => checkEvidence(readEvidence(shown), namedSigner('anybody')), NightshiftError)
    }
  }
}

/** Fuzzes worker receipts with valid signatures over mutated content. */
export function workerReceipts(): Target {
  const signer = namedSigner('w')
  const first = { channel: channelId('c', 'w'), seq: 1, prevHash: NO_RECEIPT_HASH, ledger: { seq: 1, hash: HASH } }
  const { body, signature, hash } = signReceipt(
    { ...first, payer: 'c', payee: 'w', cumulative: 5n, covers: [holdIdOf(WORK)] },
    namedSigner('c')
  )
  const attestation = signAttestation({ ...WORK, worker: 'w', coordinator: 'c', exitCode: 0 }, signer)
  const works = [{ ...WORK, price: '5', attestation }]
  const payment = { coordinator: 'c', body, signature, countersignature: signAck(hash, signer), works }
  const coordinators = [{ coordinator: 'c', seq: 1, cumulative: '5', earned: '5', accepted: 1, rejected: 0 }]
  return {
    name: 'receipts of workers',
    every: 5,
    feed: dice => {
      const line = sealLine(dice.chance(0.5) ? { coordinator: 'c', ...(mutateJson(dice, payment) as object) } : payment)
      const tree = new MerkleTree()
      tree.add(line.leaf)
      const statement = { worker: 'w', at: 1, coordinators, receipts: 1, works: 1, root: tree.root().toHex() }
      const said = dice.chance(0.5) ? mutateText(dice, statement) : JSON.stringify(statement)
      const check = new ReceiptCheck({ signer, recipe: () => [] })
      const text = `${sealHead('worker', said, '{}', signer)}${line.text}\n${SEAL_END}`
      for (const each of text.trimEnd().split('\n')) if (!check.line(each)) break
      return check.end().count === 0
    }
  }
}
