import { Value } from '@sinclair/typebox/value'
import type { EnginePart, ProgramEngine } from '../../model/block.ts'
import {
  type CompareSettings,
  type Comparison,
  ComparisonSchema,
  type Difference,
  MAX_REPORTED_FILES
} from '../../model/comparison.ts'
import { NightshiftError } from '../../model/errors.ts'
import type { Executor, InputFile, Limits } from '../../model/task.ts'
import { MIB } from '../../model/units.ts'
import { isPartInstalled, PROGRAM_ENTRY, programBundle } from '../engines/optional-dependencies.ts'
import { clipText, joined } from './findings.ts'
import { remaindersOf } from './remainders.ts'
import { correctedCommand } from './released-commands.ts'
import { comparedFileTest, ruleFinder } from './rules.ts'
import { type ComparedFile, printThrough, type ThroughSandbox } from './through.ts'
import { tryParseJson } from '../../util/json.ts'

export const COMPARATOR: Pick<ProgramEngine, 'name' | 'program'> = {
  name: 'compare',
  program: { name: 'compare', programs: ['ffmpeg', 'ffprobe'] }
}

export interface ComparatorRun {
  readonly id: string
  /** the sandbox for programs of the machine */
  readonly executor: Pick<Executor, 'run' | 'tools'>
  /** for the rules' `through` commands, or the reason why the app has none here */
  readonly sandbox: ThroughSandbox | string
  readonly settings: CompareSettings
  readonly limits: Limits
  readonly signal: AbortSignal
}

/**
 * Compares two results with the built-in comparator. Only files whose hashes differ enter its sandbox.
 * @throws NS_E_PLATFORM if the sandbox does not work, whatever the files
 */
export async function runComparator(
  run: ComparatorRun,
  baseline: readonly ComparedFile[],
  other: readonly ComparedFile[]
): Promise<Comparison> {
  const [ruleOf, isCompared] = [ruleFinder(run.settings), comparedFileTest(run.settings)]
  const byPath = (files: readonly ComparedFile[]): ReadonlyMap<string, ComparedFile> =>
    new Map(files.filter(({ path }) => isCompared(path)).map(file => [file.path, file]))
  const [a, b] = [byPath(baseline), byPath(other)]
  const unmatched = [...a.keys(), ...b.keys()].filter(path => a.has(path) !== b.has(path))
  if (unmatched.length > 0)
    return listOf(unmatched.slice(0, MAX_REPORTED_FILES).map(path => absence(path, a.has(path))))
  const differing = [...a.values()].filter(({ path, sha256 }) => sha256 !== b.get(path)?.sha256)
  const counterpart = ({ path }: ComparedFile): ComparedFile => b.get(path) as ComparedFile
  const commandOf = (path: string): string => correctedCommand(ruleOf(path).through ?? '')
  const direct = differing.filter(({ path }) => commandOf(path) === '')
  const indirect = differing.filter(({ path }) => commandOf(path) !== '')
  const { first, second, failures } = await printThrough(run.sandbox, indirect, indirect.map(counterpart), commandOf)
  const stillDiffers = (_: ComparedFile, i: number): boolean => first[i]?.sha256 !== second[i]?.sha256
  const compared = await compareContent(
    run,
    [...direct, ...first.filter(stillDiffers)],
    [...direct.map(counterpart), ...second.filter(stillDiffers)]
  )
  const unverified = first.map(({ path }) => clipText(`${path}: what "through" does not print`))
  const remainders = remaindersOf([baseline, other], isCompared, first)
  return { ...joined(compared, { ...listOf([...failures]), unverified }), ...(remainders.length > 0 && { remainders }) }
}

async function compareContent(
  run: ComparatorRun,
  first: readonly InputFile[],
  second: readonly InputFile[]
): Promise<Comparison> {
  if (first.length === 0) return listOf([])
  // DuckDB is large, so it joins the sandbox only for a file that needs it
  let answer = await runProgram(run, first, second)
  const needsTables = typeof answer !== 'string' && answer.largest.some(({ missing }) => missing === 'tables')
  if (needsTables && (await isPartInstalled('tables'))) answer = await runProgram(run, first, second, 'tables')
  if (typeof answer !== 'string') return answer
  const withoutFiles = await runProgram(run, [], [])
  if (typeof withoutFiles === 'string') throw new NightshiftError('NS_E_PLATFORM', withoutFiles)
  // either file, or a slow coordinator, may have exceeded a limit: they are not equal, but that proves nothing
  const place = clipText(`the comparator gave up: ${answer}`)
  return listOf([{ severity: 'uncertain', file: '', place, expected: '', actual: '' }])
}

function listOf(differences: Difference[]): Comparison {
  return { first: differences[0], largest: differences }
}

function absence(path: string, isInBaseline: boolean): Difference {
  const [expected, actual] = isInBaseline ? ['a file', 'no file'] : ['no file', 'a file']
  return { severity: 'different', file: clipText(path), place: '', expected, actual }
}

/** Returns the reason if the program gave no answer. */
async function runProgram(
  { id, executor, settings, limits, signal }: ComparatorRun,
  first: readonly InputFile[],
  second: readonly InputFile[],
  part?: EnginePart
): Promise<Comparison | string> {
  const bundle = await programBundle({ ...COMPARATOR, program: { ...COMPARATOR.program, part } })
  const tools = await executor.tools?.()
  const programs = COMPARATOR.program.programs.filter(name => tools?.programs.has(name) === true)
  const output: Uint8Array[] = []
  let outputBytes = 0
  const outcome = await executor.run(
    {
      id,
      kind: 'assembler',
      platform: 'host',
      entrypoint: PROGRAM_ENTRY,
      bundle: bundle.files,
      bundleKey: bundle.key,
      input: { directory: 'TASK_RESULTS_DIR', files: [] },
      extraInputs: { FIRST_RESULT_DIR: first, SECOND_RESULT_DIR: second },
      output: 'OUTPUT_DIR',
      env: { COMPARE_SETTINGS: JSON.stringify(settings) },
      limits,
      host: { programs, pythonModules: [], network: 'none' }
    },
    {
      signal,
      collect: async ({ data }) => {
        for await (const bytes of data) if ((outputBytes += bytes.length) <= MIB) output.push(Buffer.from(bytes))
      }
    }
  )
  signal.throwIfAborted()
  return outcome.ok ? parseAnswer(Buffer.concat(output).toString()) : outcome.message
}

/** The program has read untrusted files, so its answer is untrusted too. */
function parseAnswer(text: string): Comparison | string {
  const answer = tryParseJson(text)
  return Value.Check(ComparisonSchema, answer) ? answer : 'its answer is malformed'
}
