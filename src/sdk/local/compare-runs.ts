import { join } from 'node:path'
import { engineLimits } from '../../coordinator/io/run-engine.ts'
import { sandboxFile } from '../../data/blocks/block-directory.ts'
import { runComparator } from '../../data/compare/run-comparator.ts'
import type { ComparedFile } from '../../data/compare/through.ts'
import { fileBytes } from '../../fs/read-file.ts'
import type { CompareSettings, Comparison } from '../../model/comparison.ts'
import { type FileRef, resultHash } from '../../model/files.ts'
import type { Executor } from '../../model/task.ts'
import { openEmbeddedExecutor } from '../../runtime/executors.ts'
import { detectIsolation } from '../../runtime/sandbox/isolation.ts'
import type { BlockSandbox } from './block-sandbox.ts'

/** The result files of one local run. */
export interface KeptRun {
  readonly dir: string
  readonly files: readonly FileRef[]
  /** the files that have another path in `dir` */
  readonly storedAs?: ReadonlyMap<string, string>
}

const TIMEOUT_S = 3600

export function haveSameBytes(a: KeptRun, b: KeptRun): boolean {
  return resultHash({ exitCode: 0, files: a.files }) === resultHash({ exitCode: 0, files: b.files })
}

/** Compares two runs on this machine. */
export type RunComparer = (settings: CompareSettings, first: KeptRun, second: KeptRun) => Promise<Comparison>

export async function withRunComparer<T>(
  through: BlockSandbox['through'],
  signal: AbortSignal | undefined,
  use: (compare: RunComparer) => Promise<T>
): Promise<T> {
  const filesOf = ({ dir, files, storedAs }: KeptRun): readonly ComparedFile[] =>
    files.map(file => {
      const path = join(dir, storedAs?.get(file.path) ?? file.path)
      return { ...file, ...sandboxFile(file, () => fileBytes(path, { end: file.size })) }
    })
  signal ??= new AbortController().signal
  const base = { id: 'compare', sandbox: through(signal), limits: engineLimits(TIMEOUT_S), signal }
  // most apps give equal bytes, and need no sandbox for programs of the machine
  let executor: Executor | undefined
  try {
    return await use(async (settings, first, second) => {
      if (haveSameBytes(first, second)) return { largest: [] }
      executor ??= await openEmbeddedExecutor('host', { isolation: await detectIsolation(), slots: 1, ready: 0 })
      return await runComparator({ ...base, executor, settings }, filesOf(first), filesOf(second))
    })
  } finally {
    await executor?.close()
  }
}
