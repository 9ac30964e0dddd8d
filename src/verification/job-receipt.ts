import { type Static, Type } from '@sinclair/typebox'
import { closed, Count, type FileRef, PeerId, resultHash, Sha256 } from '../model/files.ts'
import { JOB_ID_PATTERN } from '../model/task.ts'
import { confidenceOf } from './credibility.ts'

/** an amount, as decimal text */
export const Units = Type.String({ pattern: '^(0|[1-9][0-9]{0,38})$' })

/** A worker with accepted or paid results. Lines refer to it by its index in the statement. */
const WorkerSumSchema = Type.Object({ peer: PeerId, chunks: Count, paid: Units }, closed)

/**
 * The coordinator's signed statement about an ended job. Amounts in units, times in milliseconds, risks in millionths.
 */
export const JobStatementSchema = Type.Object(
  {
    job: Type.String({ pattern: JOB_ID_PATTERN.source }),
    state: Type.Union([Type.Literal('COMPLETED'), Type.Literal('FAILED'), Type.Literal('CANCELLED')]),
    coordinator: PeerId,
    createdAt: Count,
    endedAt: Count,
    /** the final app; the recipe lists any that it replaced */
    appHash: Sha256,
    imageDigest: Type.Optional(Sha256),
    paramsHash: Sha256,
    /** of the task specification the workers were given */
    specHash: Sha256,
    /** of the job's specification, which the file contains as its recipe */
    recipeHash: Sha256,
    /** decides which results are audited; absent while the job can be retried */
    seed: Type.Optional(Type.String({ maxLength: 128 })),
    seedHash: Sha256,
    /** percent: as promised, and as computed from the lines */
    confidence: Type.Object({ asked: Type.Number(), achieved: Type.Optional(Type.Number()) }, closed),
    /** numbers of lines; `decided` and `failed` are among the chunks */
    batches: Count,
    chunks: Count,
    decided: Count,
    failed: Count,
    outputs: Count,
    /** consumed chunks that an open job has released. They have no lines, and count in no sum of the lines */
    released: Type.Optional(Count),
    /** of all outputs, see `resultHash` */
    outputsHash: Sha256,
    executions: Count,
    paid: Units,
    risk: Count,
    /** chunks whose results differed, runs of the coordinator itself, and strikes given for results */
    disputes: Count,
    referenceRuns: Count,
    strikes: Count,
    checks: Type.Object(
      { batches: Count, audits: Count, revoked: Count, comparisons: Count, disagreements: Count },
      closed
    ),
    workers: Type.Array(WorkerSumSchema, { maxItems: 1_000_000 }),
    /** hex: Merkle root over the lines */
    root: Sha256
  },
  closed
)
export type JobStatement = Static<typeof JobStatementSchema>

/**
 * How a chunk's result was verified.
 * - trusted: the coordinator, or a peer it trusts, ran the chunk too
 * - audited: drawn from its worker's batch and run again by another worker
 * - batch: in a batch whose audited results were right
 * - agreed: independent workers agreed and were credible together
 * - checked: by the app's own checker
 * - plausible: by a checker that cannot prove a result right
 * - single: one result was enough for the job, or the most credible one in a dispute
 * - reused: in an earlier job, whose receipt says how
 */
const VERIFICATION_METHODS = [
  'trusted',
  'audited',
  'batch',
  'agreed',
  'checked',
  'plausible',
  'single',
  'reused'
] as const
export type VerificationMethod = (typeof VERIFICATION_METHODS)[number]

/** Bound for the file. Real batches have `BATCH_SIZE` results at most. */
const MAX_BATCH_RESULTS = 4096

/** A batch of one worker's results, so that its draw can be repeated. */
export const BatchLineSchema = Type.Object(
  {
    batch: Count,
    worker: PeerId,
    /** verified passes that it had for the app when the batch was closed; half of them under a sampled checker */
    passes: Count,
    /** indexes of the audited results */
    drawn: Type.Array(Count, { maxItems: MAX_BATCH_RESULTS }),
    /** how their number was rounded; default: up */
    rounding: Type.Optional(Type.Union([Type.Literal('up'), Type.Literal('random')])),
    /** chunk, epoch and commitment */
    results: Type.Array(Type.Tuple([Count, Count, Sha256]), { minItems: 1, maxItems: MAX_BATCH_RESULTS }),
    check: Type.String()
  },
  closed
)
export type BatchLine = Omit<Static<typeof BatchLineSchema>, 'check'>

/** hex; empty if there is none */
const Signature = Type.String({ pattern: '^([0-9a-f]{128})?$' })

export const ChunkLineSchema = Type.Object(
  {
    chunk: Count,
    /** in a command job, the number of the command */
    command: Type.Optional(Count),
    state: Type.Union([Type.Literal('decided'), Type.Literal('failed'), Type.Literal('open')]),
    /** index of its app in the recipe, `earlier` ones first; default 0 */
    app: Type.Optional(Count),
    inputHash: Sha256,
    resultHash: Type.Optional(Sha256),
    verified: Type.Optional(
      Type.Object(
        {
          how: Type.Union(VERIFICATION_METHODS.map(way => Type.Literal(way))),
          /** independent workers with this result */
          groups: Count,
          /** chance that it is wrong, millionths */
          risk: Type.Integer({ minimum: 0, maximum: 1_000_000 }),
          disputed: Type.Optional(Type.Literal(true)),
          /** position of its result in the batch lines */
          batch: Type.Optional(Type.Object({ line: Count, place: Count }, closed))
        },
        closed
      )
    ),
    /**
     * Workers with this result. `worker` indexes the statement's list, and `attestation` is a hex signature. `own`
     * marks an own worker, for which only the coordinator signs. `resultHash` is set for a different result that the
     * result checker judged equivalent. `revision` indexes the recipe's list if the run had other limits than the last.
     */
    by: Type.Array(
      Type.Object(
        {
          worker: Count,
          epoch: Count,
          paid: Units,
          revision: Type.Optional(Count),
          resultHash: Type.Optional(Sha256),
          own: Type.Optional(Type.Literal(true)),
          attestation: Signature
        },
        closed
      ),
      { maxItems: 1000 }
    ),
    /** the job that computed a reused result, the chunk's number there, and what its workers attested then */
    reused: Type.Optional(
      Type.Object(
        {
          job: Type.String({ pattern: JOB_ID_PATTERN.source }),
          chunk: Count,
          by: Type.Array(
            Type.Object(
              {
                worker: PeerId,
                epoch: Count,
                specHash: Sha256,
                resultHash: Type.Optional(Sha256),
                own: Type.Optional(Type.Literal(true)),
                attestation: Signature
              },
              closed
            ),
            { minItems: 1, maxItems: 1000 }
          )
        },
        closed
      )
    ),
    /** results that were paid and count no more, because a worker failed a check later */
    revoked: Type.Optional(
      Type.Array(Type.Object({ worker: Count, epoch: Count, paid: Units }, closed), { minItems: 1, maxItems: 1000 })
    ),
    executions: Count,
    check: Type.String()
  },
  closed
)
export type ChunkLine = Omit<Static<typeof ChunkLineSchema>, 'check'>

export const OutputLineSchema = Type.Object(
  { output: Type.String({ minLength: 1, maxLength: 1024 }), size: Count, sha256: Sha256, check: Type.String() },
  closed
)

/** Sums a receipt's lines, for both writer and verifier. */
export class LineSums {
  batches = 0
  chunks = 0
  decided = 0
  failed = 0
  executions = 0
  risk = 0
  paid = 0n
  readonly outputs: FileRef[] = []
  readonly workers: { chunks: number; paid: bigint }[] = []

  addChunk({ state, by, revoked = [], executions, verified }: ChunkLine): void {
    this.chunks++
    this.executions += executions
    if (state === 'failed') this.failed++
    for (const pay of revoked) this.#addPay(pay, 0)
    if (state !== 'decided') return
    this.decided++
    this.risk += verified?.risk ?? 0
    for (const pay of by) this.#addPay(pay, 1)
  }

  #addPay({ worker, paid }: { readonly worker: number; readonly paid: string }, results: 0 | 1): void {
    const sum = this.workers[worker] ?? { chunks: 0, paid: 0n }
    this.workers[worker] = { chunks: sum.chunks + results, paid: sum.paid + BigInt(paid) }
    this.paid += BigInt(paid)
  }

  /** The sums that the statement contains too. */
  totals() {
    return {
      batches: this.batches,
      chunks: this.chunks,
      decided: this.decided,
      failed: this.failed,
      outputs: this.outputs.length,
      outputsHash: resultHash({ exitCode: 0, files: this.outputs }),
      executions: this.executions,
      paid: this.paid.toString(),
      risk: this.risk
    }
  }

  achieved(): number | undefined {
    return confidenceOf(this.risk, this.decided)
  }
}
