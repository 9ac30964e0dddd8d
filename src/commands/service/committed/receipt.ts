import type { CommittedOutcome } from '../../../model/commit-log.ts'
import { type FileRef, resultHash } from '../../../model/files.ts'
import type { JobView } from '../../../model/job-view.ts'
import { UNKNOWN_HASH } from '../../../model/pending-hash.ts'
import type { Signer } from '../../../model/services.ts'
import { MerkleTree } from '../../../util/merkle-tree.ts'
import { type CommandRecipe, commandRecipeApp } from '../../../verification/command-recipe.ts'
import { CERTAIN } from '../../../verification/credibility.ts'
import { type ChunkLine, type JobStatement, LineSums } from '../../../verification/job-receipt.ts'
import { SEAL_END, sealHead, sealLine, textHash } from '../../../verification/sealed-file.ts'

export interface EndedCommand extends CommittedOutcome {
  readonly seq: number
  /** peer id */
  readonly worker: string
  readonly files: readonly FileRef[]
}

const LINES_PER_WRITE = 1000

/**
 * The receipt of a command job. Each command that has ended is a chunk that one own machine ran and nobody checked.
 * It states the files as they were committed, also those that have changed since.
 */
export function* commandReceipt(job: JobView, commands: readonly EndedCommand[], signer: Signer): Generator<string> {
  const workers = new Map<string, number>()
  const sums = new LineSums()
  const lines: object[] = []
  let unlisted = 0
  for (const [chunk, command] of commands.entries()) {
    const files = command.files.filter(({ sha256 }) => sha256 !== UNKNOWN_HASH)
    unlisted += command.files.length - files.length
    for (const { path, size, sha256 } of files) sums.outputs.push({ path, size, sha256 })
    if (!command.hasFailed && !workers.has(command.worker)) workers.set(command.worker, workers.size)
    const line = chunkLine(chunk, { ...command, files }, workers.get(command.worker) ?? 0)
    sums.addChunk(line)
    lines.push(line)
  }
  for (const { path, size, sha256 } of sums.outputs) lines.push({ output: path, size, sha256 })
  const tree = new MerkleTree()
  for (const line of lines) tree.add(sealLine(line).leaf)
  const recipe = JSON.stringify({ commands: { name: job.name, unlisted } } satisfies CommandRecipe)
  const { appHash, paramsHash, specHash } = commandRecipeApp(recipe)
  const statement: JobStatement = {
    job: job.id,
    state: job.state as JobStatement['state'],
    coordinator: signer.self,
    createdAt: job.createdAt,
    endedAt: job.endedAt ?? 0,
    appHash,
    paramsHash,
    specHash,
    recipeHash: textHash(recipe),
    seedHash: textHash(''),
    confidence: { asked: 0, achieved: sums.achieved() },
    ...sums.totals(),
    disputes: 0,
    referenceRuns: 0,
    strikes: 0,
    checks: { batches: 0, audits: 0, revoked: 0, comparisons: 0, disagreements: 0 },
    workers: [...workers].map(([peer, i]) => ({ peer, chunks: sums.workers[i]?.chunks ?? 0, paid: '0' })),
    root: tree.root().toHex()
  }
  yield sealHead('job', JSON.stringify(statement), recipe, signer)
  for (let first = 0; first < lines.length; first += LINES_PER_WRITE) {
    const texts = lines.slice(first, first + LINES_PER_WRITE).map(line => sealLine(line).text)
    yield texts.join(',\n') + (first + LINES_PER_WRITE < lines.length ? ',\n' : '\n')
  }
  yield SEAL_END
}

function chunkLine(chunk: number, { seq, key, hasFailed, tries, files }: EndedCommand, worker: number): ChunkLine {
  const line = { chunk, command: seq, inputHash: textHash(key), executions: tries }
  if (hasFailed) return { ...line, state: 'failed', by: [] }
  return {
    ...line,
    state: 'decided',
    resultHash: resultHash({ exitCode: 0, files }),
    verified: { how: 'trusted', groups: 1, risk: CERTAIN },
    by: [{ worker, epoch: tries, paid: '0', own: true, attestation: '' }]
  }
}
