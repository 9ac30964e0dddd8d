import { createHash } from 'node:crypto'
import { Type } from '@sinclair/typebox'
import { schemaCheck } from '../../data/blocks/json-file.ts'
import { JobParams, ManifestSchema, ParamsSchema, type Manifest } from '../../model/block.ts'
import { FileRefSchema, resultHash, totalSize } from '../../model/files.ts'
import type { JobSpec } from '../../model/job.ts'
import { LIMITS } from '../../model/limits.ts'
import { hasProvisionalKey, UNKNOWN_HASH } from '../../model/pending-hash.ts'
import type { Signer, Store } from '../../model/services.ts'
import { provenanceHashesOf } from '../../model/task.ts'
import { MerkleTree } from '../../util/merkle-tree.ts'
import type { RecipeApp } from '../../verification/check-receipt.ts'
import { CERTAIN } from '../../verification/credibility.ts'
import {
  type BatchLine,
  type ChunkLine,
  type JobStatement,
  LineSums,
  type VerificationMethod
} from '../../verification/job-receipt.ts'
import { sealBody, type SealedLine, sealHead, sealLine, textHash } from '../../verification/sealed-file.ts'
import { type Attempt, attemptsIn, isPaid } from '../attempt.ts'
import { specOfApp, specOfRevision, taskHashOf, taskOf } from '../scheduling/task.ts'
import type { Chunk, JobRecord } from '../job-state.ts'
import { BATCHES, CHUNKS, TASK_SPECS } from '../tables.ts'
import { hasUnverifiableResults } from '../verification/pipeline/summary.ts'
import type { CoordinatorIo } from './coordinator-io.ts'
import { readOutputs } from './content/output-list.ts'
import { MIN_DEFAULT_CHUNK_BYTES } from './partition.ts'
import { LONG_OUTPUT_LIST_FILES, acquireUserPermit } from './user-permits.ts'
import { isAuthoritative } from '../verification/attempt-policy.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'
import { determinismOf, uncheckedFilesOf, usesComparator } from '../../model/job-comparison.ts'
import { BASE_CONFIDENCE } from '../../verification/worker-reputation.ts'
import { hasPlausibleResults, isPlausibilityOnly, isSampled } from '../../model/checker-config.ts'
import { verdictOn } from '../verification/pipeline/result-groups.ts'
import { assetVersions } from '../../model/asset.ts'

/** The accepted job spec. Receipts are shared, so the input is reduced to counts and a hash. */
export interface JobRecipe extends Omit<JobSpec, 'source' | 'dataSource' | 'dataDestination'> {
  readonly source: { readonly files: number; readonly bytes: number; readonly sha256: string }
  /** default chunk size */
  readonly usualBytes?: number | undefined
}

interface EndedJob {
  readonly record: JobRecord
  readonly store: Pick<Store, 'get' | 'range'>
  readonly signer: Signer
}

/** Lines that one receipt may keep in memory, about 10,000 chunks. */
const MAX_CACHED_CHARS = 4 * 1024 * 1024

/**
 * Streams a finished job's receipt (verification/sealed-file.ts), deterministically. A large job's batches and
 * chunks are read twice: for the statement, then for the lines.
 */
export async function* jobReceipt(job: EndedJob): AsyncGenerator<string> {
  const recipe = JSON.stringify(recipeOf(job.record))
  const numbers: Numbers = { workers: new Map(), batches: new Map() }
  const sums = new LineSums()
  const tree = new MerkleTree()
  const cached: Pick<SealedLine, 'text'>[] = []
  let chars = 0
  for await (const { leaf, text } of lines(job, numbers, sums)) {
    tree.add(leaf)
    chars += text.length
    if (chars <= MAX_CACHED_CHARS) cached.push({ text })
    else cached.length = 0
  }
  const specHash = (await TASK_SPECS.get(job.store, job.record.id))?.sha256 ?? textHash('')
  const sealed = { specHash, recipeHash: textHash(recipe), root: tree.root().toHex() }
  const statement = JSON.stringify(statementOf(job, sealed, sums, [...numbers.workers.keys()]))
  yield sealHead('job', statement, recipe, job.signer)
  yield* sealBody(chars <= MAX_CACHED_CHARS ? cached : lines(job, numbers, new LineSums()))
}

function recipeOf({ spec, usualBytes }: JobRecord): JobRecipe {
  const { source, dataSource: _, dataDestination: __, ...rest } = spec
  const { partitioner, params } = spec
  // this parameter names input files; a rerun fills it in again from its own input
  const hasTree = 'builtin' in partitioner && params.partitioner['tree'] !== undefined
  return {
    ...rest,
    params: hasTree ? { ...params, partitioner: { ...params.partitioner, tree: {} } } : params,
    source: {
      files: source.length,
      bytes: totalSize(source),
      sha256: source.some(hasProvisionalKey) ? UNKNOWN_HASH : resultHash({ exitCode: 0, files: source })
    },
    usualBytes
  }
}

function statementOf(
  { record, signer }: EndedJob,
  { specHash, recipeHash, root }: Pick<JobStatement, 'specHash' | 'recipeHash' | 'root'>,
  sums: LineSums,
  peers: readonly string[]
): JobStatement {
  const { id, state, spec, seed } = record
  const achieved = hasPlausibleResults(spec) ? undefined : sums.achieved()
  return {
    job: id,
    state: state as JobStatement['state'],
    coordinator: signer.self,
    createdAt: record.createdAt,
    endedAt: record.endedAt ?? 0,
    ...provenanceHashesOf(taskOf(spec, record.chunkCount)),
    specHash,
    recipeHash,
    // a failed job can be retried, and its seed would make the audit draws predictable
    ...(state === 'FAILED' ? {} : { seed }),
    seedHash: createHash('sha256').update(seed).digest('hex'),
    confidence: { asked: spec.config.confidence ?? BASE_CONFIDENCE, ...(achieved === undefined ? {} : { achieved }) },
    ...sums.totals(),
    released: record.open?.released || undefined,
    ...evidenceOf(record),
    workers: peers.map((peer, i) => ({
      peer,
      chunks: sums.workers[i]?.chunks ?? 0,
      paid: (sums.workers[i]?.paid ?? 0n).toString()
    })),
    root
  }
}

/** Verification counters. */
function evidenceOf({ disputes, referenceRuns, strikes, checks }: JobRecord) {
  const { batches, audits, revoked, comparisons, disagreements } = checks
  return { disputes, referenceRuns, strikes, checks: { batches, audits, revoked, comparisons, disagreements } }
}

/** Indexes of workers and batches, in order of first appearance. */
interface Numbers {
  readonly workers: Map<string, number>
  readonly batches: Map<string, number>
}

function numberOf(name: string, numbers: Map<string, number>): number {
  return numbers.getOrInsertComputed(name, () => numbers.size)
}

/** Every batch, then every chunk, then every output. */
async function* lines({ record, store }: EndedJob, numbers: Numbers, sums: LineSums): AsyncGenerator<SealedLine> {
  for await (const [id, { worker, draw }] of BATCHES.entries(store, record.id)) {
    const { results, drawn, passes, rounding } = draw
    const line: BatchLine = {
      batch: numberOf(id, numbers.batches),
      worker,
      passes,
      drawn: [...drawn],
      ...(rounding === undefined ? {} : { rounding }),
      results: results.map(([...result]) => result)
    }
    sums.batches++
    yield sealLine(line)
  }
  for await (const chunk of CHUNKS.values(store, record.id)) {
    const { app } = specOfApp(record.spec, chunk.app ?? 0)
    const rated = hasUnverifiableResults(record) ? { ...chunk, risk: CERTAIN } : chunk
    const line = lineOf(rated, numbers, app.manifest, record.spec)
    sums.addChunk(line)
    yield sealLine(line)
  }
  for (const { path, size, sha256 } of await readOutputs(store, record)) {
    sums.outputs.push({ path, size, sha256 })
    yield sealLine({ output: path, size, sha256 })
  }
}

function lineOf(chunk: Chunk, { workers, batches }: Numbers, manifest: Manifest, spec: JobSpec): ChunkLine {
  const winners = chunk.state === 'DECIDED' ? attemptsIn(chunk, 'SETTLED') : []
  const paid = ({ worker, epoch, price }: Pick<Attempt, 'worker' | 'epoch' | 'price'>) => ({
    worker: numberOf(worker, workers),
    epoch,
    paid: price.toString()
  })
  const revoked = attemptsIn(chunk, 'REVOKED').filter(isPaid)
  return {
    chunk: chunk.index,
    state: chunk.state === 'DECIDED' ? 'decided' : chunk.state === 'FAILED' ? 'failed' : 'open',
    ...(chunk.app === undefined ? {} : { app: chunk.app }),
    inputHash: chunk.input.sha256,
    ...(chunk.state === 'DECIDED' && chunk.value !== undefined
      ? { resultHash: chunk.value, verified: verifiedBy(chunk, winners, batches, manifest) }
      : {}),
    by: winners.map(({ worker, epoch, price, own, revision = 0, result: { value, attestation } }) => ({
      ...paid({ worker, epoch, price }),
      ...(hadOtherLimits(spec, revision) ? { revision } : {}),
      ...(value === chunk.value ? {} : { resultHash: value }),
      ...(own === true && attestation === '' ? { own } : {}),
      attestation
    })),
    ...(revoked.length === 0 ? {} : { revoked: revoked.map(paid) }),
    ...reusedFields(chunk),
    executions: chunk.epoch
  }
}

function reusedFields({ reused, value: accepted, risk = CERTAIN }: Chunk): Pick<ChunkLine, 'verified' | 'reused'> {
  if (reused === undefined) return {}
  const by = reused.by.map(({ worker, epoch, specHash, value, own, attestation }) => ({
    worker,
    epoch,
    specHash,
    ...(value === accepted ? {} : { resultHash: value }),
    ...(own === true && attestation === '' ? { own } : {}),
    attestation
  }))
  return { verified: { how: 'reused', groups: by.length, risk }, reused: { ...reused, by } }
}

function hadOtherLimits(spec: JobSpec, revision: number): boolean {
  const { taskTimeout, memoryMiB } = specOfRevision(spec, revision).config
  return taskTimeout !== spec.config.taskTimeout || memoryMiB !== spec.config.memoryMiB
}

function verifiedBy(
  chunk: Chunk,
  winners: readonly Attempt[],
  batches: ReadonlyMap<string, number>,
  manifest: Manifest
): NonNullable<ChunkLine['verified']> {
  const [batch] = winners.flatMap(({ commitment }) => {
    const { id = '', place = 0 } = commitment?.batch ?? {}
    const line = batches.get(id)
    return line === undefined ? [] : [{ line, place }]
  })
  return {
    how: verificationMethodOf(chunk, winners, batch !== undefined, manifest),
    groups: winners.length,
    risk: chunk.risk ?? CERTAIN,
    ...(chunk.disputed ? { disputed: true } : {}),
    ...(batch === undefined ? {} : { batch })
  }
}

function verificationMethodOf(
  chunk: Chunk,
  winners: readonly Attempt[],
  inBatch: boolean,
  manifest: Manifest
): VerificationMethod {
  if (winners.some(isAuthoritative)) return 'trusted'
  const isChecked = isSampled(manifest)
    ? verdictOn(chunk, [chunk.value ?? '']) === 'yes'
    : manifest.determinism === 'self-checked'
  if (isChecked) return isPlausibilityOnly(manifest) ? 'plausible' : 'checked'
  if (winners.length > 1) return inBatch && chunk.audit !== undefined ? 'audited' : 'agreed'
  // readers recompute the risk of 'batch' from its audits, which say nothing about a non-deterministic app
  return inBatch && !chunk.disputed && chunk.risk !== CERTAIN ? 'batch' : 'single'
}

const RecipeBlock = Type.Object({
  manifest: Type.Object({ ...ManifestSchema.properties, type: Type.Literal('app') }),
  files: Type.Array(FileRefSchema),
  hash: Type.String()
})
/** Validates what a rerun passes to a local sandbox. Anyone can sign a receipt, so it is untrusted. */
const checkRecipe = schemaCheck(
  Type.Object({
    app: RecipeBlock,
    earlier: Type.Optional(Type.Array(Type.Object({ app: RecipeBlock, params: ParamsSchema }))),
    params: JobParams,
    revisions: Type.Optional(
      Type.Array(Type.Object({ taskTimeout: Type.Number(), until: Type.Number() }), { maxItems: LIMITS.jobRevisions })
    ),
    usualBytes: Type.Optional(Type.Integer({ minimum: MIN_DEFAULT_CHUNK_BYTES })),
    config: Type.Object({ taskTimeout: Type.Number() })
  })
)

/** Parses a recipe into the apps that the job ran. Throws if it is invalid. */
export function readJobRecipe(text: string, chunks: number): readonly RecipeApp[] {
  const recipe = JSON.parse(text) as JobRecipe
  if (checkRecipe(recipe) !== undefined) throw new Error('invalid job recipe')
  return Array.from({ length: (recipe.earlier?.length ?? 0) + 1 }, (_, place) => {
    const spec = specOfApp(recipe, place)
    const task = taskOf(spec, chunks)
    return {
      ...provenanceHashesOf(task),
      name: `${spec.app.manifest.name}@${spec.app.manifest.version}`,
      determinism: usesComparator(spec) ? 'fuzzy' : determinismOf(spec),
      isPlausibilityOnly: isPlausibilityOnly(spec.app.manifest),
      unverified: uncheckedFilesOf(spec),
      specHash: textHash(JSON.stringify(task)),
      ignoresPosition: ignoresPosition(spec),
      ...(task.assets && { assets: Object.fromEntries(assetVersions(task.assets)) }),
      earlierSpecHashes: recipe.revisions?.map((_, revision) => taskHashOf(specOfRevision(spec, revision), chunks))
    }
  })
}

const WRITE_BUFFER_CHARS = 64 * 1024

/** Builds and durably stores a finished job's receipt, then posts `receipt-made`. */
export async function storeReceipt(io: CoordinatorIo, id: string, signal: AbortSignal): Promise<void> {
  // hold no reference to the job while queued, so that it can be freed if removed
  const { user, outputs = 0, endedAt } = io.state.jobs.get(id)?.record ?? {}
  if (user === undefined) return
  // the output list is held in memory several times
  const [name, limit] = outputs > LONG_OUTPUT_LIST_FILES ? ['long receipt', 1] : ['receipt', LIMITS.concurrentReceipts]
  const release = await acquireUserPermit(io, `${name} ${user}`, limit, signal)
  try {
    const record = io.state.jobs.get(id)?.record
    // the job may be retried meanwhile, so snapshot this run's record
    if (record !== undefined && record.endedAt === endedAt) await writeReceipt(io, { ...record }, signal)
  } finally {
    release()
  }
}

async function writeReceipt(io: CoordinatorIo, record: JobRecord, signal: AbortSignal): Promise<void> {
  const { state, store, blobs, locks, post } = io
  const { id, endedAt = 0 } = record
  // a separate lock owner, as the job's locks are being released
  const owner = `receipt ${id} ${endedAt}`
  try {
    const lock = async (sha256: string): Promise<void> => await locks.lock(sha256, owner)
    const text = buffered(jobReceipt({ record, store, signer: state.signer }), signal)
    const receipt = await blobs.put(text, { signal, lock })
    await blobs.sync()
    post({ kind: 'receipt-made', jobId: id, endedAt, receipt })
  } finally {
    locks.releaseJob(owner)
  }
}

async function* buffered(texts: AsyncIterable<string>, signal: AbortSignal): AsyncGenerator<Uint8Array> {
  let piece = ''
  for await (const text of texts) {
    signal.throwIfAborted()
    piece += text
    if (piece.length < WRITE_BUFFER_CHARS) continue
    yield Buffer.from(piece)
    piece = ''
  }
  yield Buffer.from(piece)
}
