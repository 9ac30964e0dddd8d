import { createHash } from 'node:crypto'
import { TypeCompiler } from '@sinclair/typebox/compiler'
import type { Determinism } from '../model/block.ts'
import type { Signer } from '../model/services.ts'
import type { ProvenanceHashes } from '../model/task.ts'
import { MerkleTree } from '../util/merkle-tree.ts'
import { BatchesCheck } from './check-batches.ts'
import { attestationIsValid } from './commitment.ts'
import { upgradeRecipe, upgradeStatement } from './format-1-receipt.ts'
import {
  type ChunkLine,
  ChunkLineSchema,
  type JobStatement,
  JobStatementSchema,
  LineSums,
  OutputLineSchema
} from './job-receipt.ts'
import { openLine, parsed, Problems, SealedFileReader, type SealedPart, textHash } from './sealed-file.ts'
import { WorkerReceiptCheck } from './worker-receipt.ts'
import { reuseProblems } from './check-reused.ts'
import { isSignedBy } from '../protocol/signed-document.ts'

export class ReceiptCheck {
  /** the first line sets either this or `worker` */
  job: JobReceiptCheck | undefined
  worker: WorkerReceiptCheck | undefined
  readonly #options: JobReceiptOptions
  readonly #reader = new SealedFileReader()
  readonly #frame = new Problems()
  #lines = 0

  constructor(options: JobReceiptOptions) {
    this.#options = options
  }

  /** Consumes a line without its terminator. Returns false if parsing cannot continue. */
  line(text: string): boolean {
    this.#lines++
    const part = this.#reader.read(text)
    if (part.kind === 'broken') {
      this.#frame.add(`line ${this.#lines}`, part.what)
      return false
    }
    if (part.kind === 'begin' && part.of === 'job') this.job = new JobReceiptCheck(this.#options)
    if (part.kind === 'begin' && part.of === 'worker') this.worker = new WorkerReceiptCheck(this.#options.signer)
    this.job?.part(part)
    this.worker?.part(part)
    return true
  }

  /** Adds a problem of the file itself. */
  refuse(where: string, what: string): void {
    this.#frame.add(where, what)
  }

  /** All problems, after the last line. */
  end(): Problems {
    if (!this.#reader.complete && this.#frame.count === 0) this.#frame.add('file', 'it is truncated')
    const all = new Problems()
    for (const problems of [this.#frame, this.job?.problems, this.worker?.problems]) {
      for (const { where, what } of problems?.named ?? []) all.add(where, what)
      all.count += (problems?.count ?? 0) - (problems?.named.length ?? 0)
    }
    return all
  }
}

const isStatement = TypeCompiler.Compile(JobStatementSchema)
const isChunk = TypeCompiler.Compile(ChunkLineSchema)
const isOutput = TypeCompiler.Compile(OutputLineSchema)

/** What the tasks of one app of a job ran, as its recipe says. */
export interface RecipeApp extends ProvenanceHashes {
  /** `name@version` */
  readonly name: string
  readonly specHash: string
  /** by revision of the job's settings */
  readonly earlierSpecHashes?: readonly string[] | undefined
  readonly determinism: Determinism
  readonly isPlausibilityOnly?: boolean | undefined
  /** describes the files that were delivered without a comparison */
  readonly unverified?: readonly string[] | undefined
  readonly ignoresPosition?: boolean | undefined
  /** the versions of its assets, by slot */
  readonly assets?: Readonly<Record<string, string>> | undefined
}

/** Reads the apps of a recipe, the last one at the end. Throws when it is malformed. */
type ReadRecipe = (text: string, chunks: number) => readonly RecipeApp[]

interface JobReceiptOptions {
  readonly signer: Pick<Signer, 'verify'>
  readonly recipe: ReadRecipe
  /** called with every decided chunk whose line is intact */
  readonly onChunk?: (line: ChunkLine) => void
}

/**
 * Checks the receipt of a job while it is read: all signatures and lines, the
 * Merkle tree, and the sums in the statement.
 */
export class JobReceiptCheck {
  readonly problems = new Problems()
  readonly sums = new LineSums()
  attestations = 0
  statement: JobStatement | undefined
  readonly #options: JobReceiptOptions
  readonly #tree = new MerkleTree()
  readonly #batches = new BatchesCheck(this.problems)
  #text = ''
  #lastChunk = -1
  /** the apps of the job, the last one at the end */
  apps: readonly RecipeApp[] = []
  /** decided chunks by app index */
  readonly decidedBy: number[] = []
  /** reused chunks by the job that computed them */
  readonly reusedFrom = new Map<string, number>()
  /** lines with a bad checksum; `named` if another problem identifies the change */
  readonly #changed: { readonly where: string; named: boolean }[] = []

  constructor(options: JobReceiptOptions) {
    this.#options = options
  }

  part(part: SealedPart): void {
    if (part.kind === 'statement') this.#text = part.text
    else if (part.kind === 'signature') this.#checkSignature(part.text)
    else if (part.kind === 'recipe') this.#recipe(part.text)
    else if (part.kind === 'line') this.#line(part.text)
    else if (part.kind === 'end') this.#end()
  }

  #checkSignature(signature: string): void {
    const { problems } = this
    const value = parsed(isStatement, upgradeStatement(this.#text))
    if (typeof value === 'string') {
      problems.add('statement', value)
      return
    }
    this.statement = value
    if (!isSignedBy(value.coordinator, 'job-receipt', this.#text, signature, this.#options.signer)) {
      problems.add(
        'signature',
        `it is not one of coordinator ${value.coordinator} over this statement: the one or the other was changed`
      )
    }
    if (value.seed !== undefined)
      problems.same('statement', 'the hash of the seed', textHash(value.seed), value.seedHash)
    const peers = new Set(value.workers.map(({ peer }) => peer))
    if (peers.size !== value.workers.length) problems.add('statement', 'it lists a worker twice')
  }

  #recipe(text: string): void {
    const { problems, statement } = this
    if (statement === undefined) return
    problems.same('recipe', 'its hash', textHash(text), statement.recipeHash)
    try {
      const isFormat1 = upgradeStatement(this.#text) !== this.#text
      this.apps = this.#options.recipe(isFormat1 ? upgradeRecipe(text) : text, statement.chunks)
      const last = this.apps.at(-1)
      problems.same('recipe', 'the hash of the app', last?.appHash, statement.appHash)
      problems.same('recipe', 'the hash of the parameters', last?.paramsHash, statement.paramsHash)
      problems.same('recipe', 'the digest of the image', last?.imageDigest, statement.imageDigest)
      // a job that never ran has no specification
      if (statement.decided > 0)
        problems.same('recipe', 'the hash of the task specification', last?.specHash, statement.specHash)
    } catch {
      problems.add('recipe', 'it cannot be read')
    }
  }

  #line(text: string): void {
    const { statement } = this
    const { where, kind, index } = subjectOf(this.#tree.size, statement)
    const opened = openLine(text)
    if (opened === undefined) {
      this.problems.add(where, 'its line is malformed: its end, or its check, was changed')
      this.#tree.add(createHash('sha256').update(text).digest())
      return
    }
    this.#tree.add(opened.leaf)
    const before = this.problems.count
    if (statement === undefined) return
    if (kind === 'batch') {
      this.sums.batches++
      this.#batches.line(where, text, statement)
    } else if (kind === 'chunk') this.#chunk(where, index, text, statement)
    else this.#output(where, text)
    if (opened.changed) this.#changed.push({ where, named: this.problems.count > before })
  }

  #chunk(where: string, index: number, text: string, statement: JobStatement): void {
    const line = parsed(isChunk, text)
    if (typeof line === 'string') {
      this.problems.add(where, line)
      return
    }
    const isInOrder = line.chunk > this.#lastChunk && line.chunk <= index + (statement.released ?? 0)
    if (line.chunk !== index && !(isInOrder && statement.released !== undefined))
      this.problems.add(where, `its line says it is chunk ${line.chunk}`)
    this.#lastChunk = line.chunk
    this.sums.addChunk(line)
    const before = this.problems.count
    const { app = 0, revoked = [] } = line
    if (revoked.some(({ worker }) => worker >= statement.workers.length))
      this.problems.add(where, 'revoked.worker is not in the list of workers')
    if (line.state === 'decided') {
      this.decidedBy[app] = (this.decidedBy[app] ?? 0) + 1
      if (line.reused !== undefined || line.verified?.how === 'reused') this.#reused(where, line, statement)
      else this.#decided(where, line, statement)
    } else if (line.by.length > 0 || (line.resultHash ?? line.verified ?? line.reused) !== undefined)
      this.problems.add(where, `it is ${line.state}, and yet there is a result`)
    if (line.state === 'decided' && this.problems.count === before) this.#options.onChunk?.(line)
  }

  #reused(where: string, line: ChunkLine, { coordinator }: JobStatement): void {
    const { job = '', by = [] } = line.reused ?? {}
    for (const problem of reuseProblems(line, this.apps[line.app ?? 0], coordinator, this.#options.signer))
      this.problems.add(where, problem)
    this.attestations += by.filter(({ attestation }) => attestation !== '').length
    this.reusedFrom.set(job, (this.reusedFrom.get(job) ?? 0) + 1)
  }

  #decided(where: string, line: ChunkLine, statement: JobStatement): void {
    const { problems } = this
    const { resultHash, verified } = line
    if (resultHash === undefined || verified === undefined || line.by.length === 0) {
      problems.add(where, 'it is decided, but lacks its result, the workers that gave it, or how it was verified')
      return
    }
    for (const by of line.by) this.#checkAttestation(where, line, by, by.resultHash ?? resultHash, statement)
    this.#checkEquivalence(where, line)
    if (verified.groups > line.by.length)
      problems.add(
        where,
        `verified.groups says ${verified.groups} groups gave its result, ${line.by.length} workers did`
      )
    if ((verified.how === 'agreed' || verified.how === 'audited') && verified.groups < 2)
      problems.add(where, `verified.how says ${verified.how}, and one group gave its result`)
    this.#batches.chunk(where, line, verified, statement.workers)
  }

  /** Right results may differ only where the app has a result checker. */
  #checkEquivalence(where: string, { resultHash, verified, by, app }: ChunkLine): void {
    const { determinism, isPlausibilityOnly } = this.apps[app ?? 0] ?? {}
    const others = by.filter(one => one.resultHash !== undefined)
    if (others.some(one => one.resultHash === resultHash))
      this.problems.add(where, 'by.resultHash names the result of the chunk itself')
    if (others.length > 0 && determinism !== 'fuzzy' && determinism !== 'self-checked')
      this.problems.add(where, `by.resultHash: results differ, and the app is ${determinism ?? 'unknown'}`)
    if (others.length > 0 && others.length === by.length)
      this.problems.add(where, 'none of the workers listed gave its result')
    if (verified?.how !== 'checked' && verified?.how !== 'plausible') return
    if (determinism !== 'self-checked')
      this.problems.add(where, `verified.how says ${verified.how}, and the app is ${determinism ?? 'unknown'}`)
    else if ((verified.how === 'plausible') !== (isPlausibilityOnly === true))
      this.problems.add(where, `verified.how says ${verified.how}, which is not what the app's checker finds`)
  }

  #checkAttestation(
    where: string,
    { inputHash, chunk, app, verified }: ChunkLine,
    by: ChunkLine['by'][number],
    resultHash: string,
    statement: JobStatement
  ): void {
    const worker = statement.workers[by.worker]?.peer
    if (by.own === true && by.attestation === '' && verified?.how === 'trusted' && worker !== undefined) return
    this.attestations++
    if (worker === undefined) {
      this.problems.add(where, `by.worker ${by.worker} is not in the list of workers`)
      return
    }
    const { job: jobId, coordinator } = statement
    const { appHash, imageDigest, paramsHash, specHash } = this.#earlierApp(app) ?? statement
    const attestation = {
      jobId,
      chunk,
      epoch: by.epoch,
      worker,
      coordinator,
      inputHash,
      appHash,
      paramsHash,
      specHash: by.revision === undefined ? specHash : (this.apps[app ?? 0]?.earlierSpecHashes?.[by.revision] ?? ''),
      resultHash,
      exitCode: 0,
      ...(imageDigest === undefined ? {} : { imageDigest })
    }
    if (by.attestation === '') this.problems.add(where, `there is no attestation of worker ${worker}`)
    else if (!attestationIsValid(attestation, by.attestation, this.#options.signer)) {
      this.problems.add(
        where,
        `the attestation of worker ${worker} does not hold: ` +
          'it, or what it covers (inputHash, resultHash, worker, epoch), was changed'
      )
    }
  }

  /** The replaced app that produced this result; undefined for the final app. */
  #earlierApp(place = 0): RecipeApp | undefined {
    return place < this.apps.length - 1 ? this.apps[place] : undefined
  }

  #output(where: string, text: string): void {
    const line = parsed(isOutput, text)
    if (typeof line === 'string') this.problems.add(where, line)
    else this.sums.outputs.push({ path: line.output, size: line.size, sha256: line.sha256 })
  }

  #end(): void {
    const { statement, problems } = this
    if (statement === undefined) return
    const root = this.#tree.root().toString('hex')
    const differ = this.#compareSums(statement)
    for (const { where, named } of this.#changed) {
      if (root === statement.root) problems.add(where, 'its check was changed; the rest of its line is as signed')
      else if (!named)
        problems.add(
          where,
          `its line was changed${differ.length === 0 ? '' : `, in what makes up ${differ.join(' and ')}`}`
        )
    }
    if (root !== statement.root)
      problems.add(
        'tree',
        `the lines have the Merkle root ${root.slice(0, 12)}…, the statement says ${statement.root.slice(0, 12)}…`
      )
  }

  /** Returns the names of the sums that differ from the statement. */
  #compareSums(statement: JobStatement): readonly string[] {
    const { problems, sums } = this
    const before = problems.count
    const totals = sums.totals()
    const differ: string[] = []
    for (const name of Object.keys(totals) as (keyof typeof totals)[]) {
      problems.same('totals', name, totals[name], statement[name])
      if (totals[name] !== statement[name]) differ.push(name)
    }
    const achieved = this.apps.some(app => app.isPlausibilityOnly === true) ? undefined : sums.achieved()
    problems.same('totals', 'confidence.achieved', achieved, statement.confidence.achieved)
    for (const [i, { peer, chunks, paid }] of statement.workers.entries()) {
      const sum = sums.workers[i] ?? { chunks: 0, paid: 0n }
      if (sum.chunks !== chunks || sum.paid.toString() !== paid) {
        problems.add(
          'totals',
          `worker ${peer} gave ${sum.chunks} results for ${sum.paid} units, the statement says ${chunks} for ${paid}`
        )
      }
    }
    if (problems.count > before && differ.length === 0) differ.push('workers')
    return differ
  }
}

/** The subject of a line: batches come first, then chunks, then outputs. */
function subjectOf(
  number: number,
  { batches, chunks }: Pick<JobStatement, 'batches' | 'chunks'> = { batches: 0, chunks: Infinity }
): { readonly where: string; readonly kind: 'batch' | 'chunk' | 'output'; readonly index: number } {
  const subject = (kind: 'batch' | 'chunk' | 'output', index: number) => ({ where: `${kind} ${index}`, kind, index })
  if (number < batches) return subject('batch', number)
  if (number < batches + chunks) return subject('chunk', number - batches)
  return subject('output', number - batches - chunks)
}
