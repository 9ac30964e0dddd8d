import { join } from 'node:path'
import type { ExampleCase } from './catalog.ts'
import { builtinEngines } from '../../data/engines/engines.ts'
import { checkPart } from '../../data/engines/optional-dependencies.ts'
import { loadExampleScript } from './load-script.ts'

/** The report of an example's check.mjs. */
export interface ExampleVerdict {
  /** assertions about the result */
  readonly checks: readonly { readonly what: string; readonly holds: boolean }[]
  readonly table?: readonly Readonly<Record<string, string | number>>[]
  readonly text?: string
  /** notable output files, with descriptions */
  readonly files?: readonly { readonly path: string; readonly about: string }[]
}

interface CheckContext {
  /** example directory, including its input */
  readonly dir: string
  /** result directory */
  readonly out: string
  readonly library?: unknown
  /** the case that ran, and how many chunks it had */
  readonly chosen?: ExampleCase
  readonly chunks?: number
}

/** Runs an example's check.mjs. An unreadable result is reported as a failed check. */
export async function checkResult(example: string, context: CheckContext): Promise<ExampleVerdict> {
  const { check } = loadExampleScript(join(example, 'check.mjs')) as {
    check: (context: CheckContext) => Promise<ExampleVerdict>
  }
  try {
    return await check(context)
  } catch (error) {
    return { checks: [{ what: `the result can be read: ${String(error)}`, holds: false }] }
  }
}

/** Fails early on missing engine dependencies. A local cluster would notice only after the data was downloaded. */
export async function checkExampleDependencies(chosen: ExampleCase | undefined): Promise<void> {
  if (chosen === undefined) return
  const { partitioner, assembler } = chosen
  for (const engine of [builtinEngines.partitioner(partitioner), builtinEngines.assembler(assembler)])
    if (engine !== undefined && 'program' in engine) await checkPart(engine)
}
