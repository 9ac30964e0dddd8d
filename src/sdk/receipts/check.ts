import { stat } from 'node:fs/promises'
import { join } from 'node:path'
import { readJobRecipe } from '../../coordinator/io/job-receipt.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import { checkRelativePath } from '../../model/paths.ts'
import type { Signer } from '../../model/services.ts'
import { type JobReceiptCheck, ReceiptCheck, type RecipeApp } from '../../verification/check-receipt.ts'
import { commandRecipeApp, isCommandRecipe } from '../../verification/command-recipe.ts'
import type { ChunkLine } from '../../verification/job-receipt.ts'
import { MAX_SEALED_LINE_CHARS, type Problems } from '../../verification/sealed-file.ts'
import type { WorkerReceiptCheck } from '../../verification/worker-receipt.ts'
import { fileSha256 } from '../../fs/file-hash.ts'
import { readUntrustedLines } from '../../fs/read-text.ts'

export interface CheckedReceiptFile {
  readonly job: JobReceiptCheck | undefined
  readonly worker: WorkerReceiptCheck | undefined
  readonly recipe: string
  readonly problems: Problems
}

/** Checks a receipt line by line. Throws only when the file cannot be read. */
export async function checkReceiptFile(
  file: string,
  signer: Pick<Signer, 'verify'>,
  onChunk: (line: ChunkLine) => void = () => undefined
): Promise<CheckedReceiptFile> {
  const check = new ReceiptCheck({ signer, recipe: readRecipe, onChunk })
  let recipe = ''
  try {
    for await (const line of readUntrustedLines(file, MAX_SEALED_LINE_CHARS, 'NS_E_RECEIPT')) {
      if (line.startsWith('"recipe":')) recipe = line.slice('"recipe":'.length, -1)
      if (!check.line(line)) break
    }
  } catch (error) {
    if (!(error instanceof NightshiftError) || error.code === 'NS_E_INPUT_UNREADABLE') throw error
    check.refuse('file', error.message)
  }
  const problems = check.end()
  return { job: check.job, worker: check.worker, recipe, problems }
}

function readRecipe(text: string, chunks: number): readonly RecipeApp[] {
  return isCommandRecipe(text) ? [commandRecipeApp(text)] : readJobRecipe(text, chunks)
}

export async function compareOutputs(outputs: readonly FileRef[], dir: string, problems: Problems): Promise<void> {
  for (const { path, size, sha256 } of outputs) {
    const target = join(dir, checkRelativePath(path))
    const found = await stat(target).catch(() => undefined)
    if (found?.isFile() !== true) problems.add(`output ${path}`, `it is not in ${dir}`)
    else if (found.size !== size)
      problems.add(`output ${path}`, `the file has ${found.size} bytes, the receipt says ${size}`)
    else if ((await fileSha256(target)) !== sha256)
      problems.add(`output ${path}`, 'the file does not match the hash in the receipt')
  }
}
