import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import type { ExampleCase } from './catalog.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { checkPart } from '../../data/engines/parts.ts'

/** What the check.mjs of an example finds in a result. */
export interface ExampleVerdict {
  /** sentences about the result, and whether they hold */
  readonly checks: readonly { readonly what: string; readonly holds: boolean }[]
  readonly table?: readonly Readonly<Record<string, string | number>>[]
  readonly text?: string
  /** files worth a look, with what is in them */
  readonly files?: readonly { readonly path: string; readonly about: string }[]
}

interface Checked {
  /** folder of the example, with its input */
  readonly dir: string
  /** folder of the result */
  readonly out: string
  readonly library?: unknown
  /** the case that ran, and how many chunks it had */
  readonly chosen?: ExampleCase
  readonly chunks?: number
}

/** Looks at a result the way its example says. A result that cannot be read is wrong, with the reason. */
export async function checkResult(example: string, folders: Checked): Promise<ExampleVerdict> {
  const { check } = (await import(pathToFileURL(join(example, 'check.mjs')).href)) as {
    check: (folders: Checked) => Promise<ExampleVerdict>
  }
  try {
    return await check(folders)
  } catch (error) {
    return { checks: [{ what: `the result can be read: ${String(error)}`, holds: false }] }
  }
}

/** A cluster of this machine would refuse the job for what is missing, but only after its data was fetched. */
export async function checkParts(chosen: ExampleCase | undefined): Promise<void> {
  if (chosen === undefined) return
  const { partitioner, assembler } = chosen
  for (const engine of [builtinEngines.partitioner(partitioner), builtinEngines.assembler(assembler)])
    if (engine !== undefined && 'program' in engine) await checkPart(engine)
}
