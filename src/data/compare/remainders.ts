import { hash } from 'node:crypto'
import { commandFileName, isCommandOutput } from '../../model/command-results.ts'
import { type Comparison, MAX_REPORTED_FILES } from '../../model/comparison.ts'
import { isNamedLikeLog } from '../../model/proposed-rules.ts'
import type { Both } from './pair.ts'
import type { ComparedFile } from './through.ts'

/** A command that drops less has left out a header. What remains of a small file of metadata may well be constant. */
const DROPPED = { minBytes: 256, minShare: 0.75 } as const

/**
 * See `Comparison.remainders`. One stands for the whole result, and one for each file that lost most of its content.
 * @param printed what `through` printed for files of the first result
 */
export function remaindersOf(
  [files, others]: Both<readonly ComparedFile[]>,
  isCompared: (path: string) => boolean,
  printed: readonly ComparedFile[]
): NonNullable<Comparison['remainders']> {
  const printedAs = new Map(printed.map(file => [file.path, file]))
  const otherHashes = new Set(others.map(({ sha256 }) => sha256))
  const isResult = ({ path }: ComparedFile): boolean => isCommandOutput(path) && !isNamedLikeLog(commandFileName(path))
  const leftOut =
    printed[0] ?? files.find(file => !isCompared(file.path) && !otherHashes.has(file.sha256) && isResult(file))
  if (leftOut === undefined) return []
  const compared = files.filter(({ path }) => isCompared(path) && isCommandOutput(path))
  const hashes = compared.map(file => (printedAs.get(file.path) ?? file).sha256).sort()
  const ofFiles = compared.flatMap(({ path, size }) => {
    const { size: kept = size, sha256 = '' } = printedAs.get(path) ?? {}
    return size - kept > Math.max(DROPPED.minBytes, DROPPED.minShare * size) ? { file: path, sha256 } : []
  })
  return [...ofFiles.slice(0, MAX_REPORTED_FILES), { file: leftOut.path, sha256: hash('sha256', hashes.join()) }]
}
