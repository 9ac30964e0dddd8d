import { type Static, Type } from '@sinclair/typebox'
import { TypeCompiler } from '@sinclair/typebox/compiler'
import { holdIdOf } from '../ledger/accounts.ts'
import { ackIsValid, openReceipt, type SignedReceipt } from '../ledger/payment-receipt.ts'
import { errorMessage } from '../model/errors.ts'
import { closed, Count, PeerId, Sha256 } from '../model/files.ts'
import type { Signer } from '../model/services.ts'
import { JOB_ID_PATTERN } from '../model/task.ts'
import { MerkleTree } from '../util/merkle-tree.ts'
import { attestationIsValid } from './commitment.ts'
import { Units } from './job-receipt.ts'
import { openLine, parsed, Problems, type SealedPart, textHash } from './sealed-file.ts'
import { isSignedBy } from '../protocol/signed-document.ts'

const Signature = Type.String({ pattern: '^[0-9a-f]{128}$' })

/** A worker's signed statement about all its paid work. Amounts in units. */
const WorkerStatementSchema = Type.Object(
  {
    worker: PeerId,
    /** time of writing, by the worker's clock */
    at: Count,
    coordinators: Type.Array(
      Type.Object(
        {
          /** restricted because it is printed, and unauthenticated if the coordinator paid nothing */
          coordinator: Type.String({ pattern: '^[A-Za-z0-9]{1,128}$' }),
          /** of its highest receipt */
          seq: Count,
          cumulative: Units,
          /** counted by the worker itself */
          earned: Units,
          accepted: Count,
          rejected: Count
        },
        closed
      ),
      { maxItems: 100_000 }
    ),
    receipts: Count,
    works: Count,
    /** hex: Merkle root over the lines */
    root: Sha256
  },
  closed
)
export type WorkerStatement = Static<typeof WorkerStatementSchema>

/** A result that a receipt pays for. */
const WorkSchema = Type.Object(
  {
    jobId: Type.String({ pattern: JOB_ID_PATTERN.source }),
    chunk: Count,
    epoch: Count,
    inputHash: Sha256,
    appHash: Sha256,
    imageDigest: Type.Optional(Sha256),
    paramsHash: Sha256,
    specHash: Sha256,
    resultHash: Sha256,
    price: Units,
    attestation: Signature
  },
  closed
)

/**
 * A receipt with the signatures of its payer and of the worker, and the results that it pays for, as far as the worker
 * has kept them.
 */
const PaymentLineSchema = Type.Object(
  {
    coordinator: PeerId,
    body: Type.String({ maxLength: 96 * 1024 }),
    signature: Signature,
    countersignature: Signature,
    works: Type.Array(WorkSchema, { maxItems: 4096 }),
    check: Type.String()
  },
  closed
)
export type PaymentLine = Omit<Static<typeof PaymentLineSchema>, 'check'>

const isStatement = TypeCompiler.Compile(WorkerStatementSchema)
const isPayment = TypeCompiler.Compile(PaymentLineSchema)

/** Checks a worker's receipt while it is read: all signatures, and that the payments add up. */
export class WorkerReceiptCheck {
  readonly problems = new Problems()
  statement: WorkerStatement | undefined
  works = 0
  readonly #signer: Pick<Signer, 'verify'>
  readonly #tree = new MerkleTree()
  readonly #highest = new Map<string, SignedReceipt>()
  #text = ''

  constructor(signer: Pick<Signer, 'verify'>) {
    this.#signer = signer
  }

  part(part: SealedPart): void {
    if (part.kind === 'statement') this.#text = part.text
    else if (part.kind === 'signature') this.#signed(part.text)
    else if (part.kind === 'recipe' && part.text !== '{}') this.problems.add('recipe', 'there is none for a worker')
    else if (part.kind === 'line') this.#line(part.text)
    else if (part.kind === 'end') this.#end()
  }

  #signed(signature: string): void {
    const value = parsed(isStatement, this.#text)
    if (typeof value === 'string') this.problems.add('statement', value)
    else {
      this.statement = value
      if (!isSignedBy(value.worker, 'worker-receipt', this.#text, signature, this.#signer))
        this.problems.add(
          'signature',
          `it is not one of worker ${value.worker} over this statement: the one or the other was changed`
        )
    }
  }

  #line(text: string): void {
    const where = `receipt line ${this.#tree.size}`
    const opened = openLine(text)
    this.#tree.add(opened?.leaf ?? Buffer.from(textHash(text), 'hex'))
    const line = opened === undefined ? 'it is malformed: its end, or its check, was changed' : parsed(isPayment, text)
    if (typeof line === 'string') this.problems.add(where, line)
    else if (this.statement !== undefined) {
      if (opened?.changed === true)
        this.problems.add(where, `it, of coordinator ${line.coordinator}, is not what its check says`)
      this.#payment(where, line, this.statement)
    }
  }

  #payment(where: string, line: PaymentLine, { worker }: WorkerStatement): void {
    const { problems } = this
    let signed: SignedReceipt
    try {
      signed = openReceipt(line.body, line.signature, this.#signer)
    } catch (error) {
      problems.add(where, errorMessage(error))
      return
    }
    const { receipt, hash } = signed
    if (receipt.payer !== line.coordinator || receipt.payee !== worker)
      problems.add(where, `it is from ${receipt.payer} to ${receipt.payee}`)
    if (!ackIsValid(worker, hash, line.countersignature, this.#signer))
      problems.add(where, `receipt ${receipt.seq} of ${receipt.payer}: the countersignature is not the worker's`)
    const before = this.#highest.get(receipt.payer)
    // a gap is allowed: a worker may have lost receipts with its disk
    const follows = before !== undefined && receipt.seq === before.receipt.seq + 1
    if (
      before !== undefined &&
      (receipt.seq <= before.receipt.seq ||
        (follows && receipt.prevHash !== before.hash) ||
        receipt.cumulative < before.receipt.cumulative)
    ) {
      problems.add(where, `receipt ${receipt.seq} of ${receipt.payer} does not continue receipt ${before.receipt.seq}`)
    }
    this.#highest.set(receipt.payer, signed)
    this.#works(where, line, signed, receipt.seq === 1 ? 0n : follows ? before.receipt.cumulative : undefined)
  }

  /** @param before the previous receipt's total, if known */
  #works(
    where: string,
    { works, coordinator }: PaymentLine,
    { receipt }: SignedReceipt,
    before: bigint | undefined
  ): void {
    const { problems } = this
    const worker = this.statement?.worker ?? ''
    const left = new Set(receipt.covers)
    let sum = 0n
    for (const { price, attestation, ...work } of works) {
      this.works++
      sum += BigInt(price)
      const name = `${work.jobId}, chunk ${work.chunk}`
      if (!left.delete(holdIdOf(work)))
        problems.add(where, `receipt ${receipt.seq} does not pay for ${name}, or it is listed twice`)
      if (!attestationIsValid({ ...work, worker, coordinator, exitCode: 0 }, attestation, this.#signer))
        problems.add(where, `the attestation of ${name} does not hold: it, or what it covers, was changed`)
    }
    if (before === undefined) return
    const added = receipt.cumulative - before
    // overpayment is valid: the worker cannot reject a receipt that precedes a verdict
    if (sum > added)
      problems.add(where, `receipt ${receipt.seq} adds ${added} units, the results it pays for come to ${sum}`)
  }

  #end(): void {
    const { statement, problems } = this
    if (statement === undefined) return
    problems.same('totals', 'receipts', this.#tree.size, statement.receipts)
    problems.same('totals', 'works', this.works, statement.works)
    problems.same('tree', 'the Merkle root', this.#tree.root().toString('hex'), statement.root)
    for (const { coordinator, seq, cumulative } of statement.coordinators) {
      const found = this.#highest.get(coordinator)?.receipt
      problems.same('totals', `the highest receipt of ${coordinator}`, found?.seq ?? 0, seq)
      problems.same('totals', `what ${coordinator} paid`, (found?.cumulative ?? 0n).toString(), cumulative)
    }
    const listed = new Set(statement.coordinators.map(({ coordinator }) => coordinator))
    if (listed.size !== statement.coordinators.length) problems.add('statement', 'it lists a coordinator twice')
    for (const payer of this.#highest.keys())
      if (!listed.has(payer)) problems.add('statement', `it does not list ${payer}`)
  }
}
