import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import type { Command } from 'commander'
import { errorView, NightshiftError } from '../../model/errors.ts'
import { counted } from '../../model/labels.ts'
import { WaitController } from '../wait-controller.ts'
import { quoted } from '../../model/shell-word.ts'
import { addCommand, type Run, withCoordinator, overwriteOption } from '../options.ts'
import {
  colours,
  type Columns,
  type CommandOptions,
  escapeControls,
  EXIT,
  type OutCommand,
  print,
  printError,
  printJson,
  printRows,
  say
} from '../output.ts'
import { formatBytes, formatDuration } from '../../util/format.ts'
import { allExamples, type Example, type ExampleCase, findExample, isInstalled } from '../../sdk/examples/catalog.ts'
import { type CheckedRun, runAndCheck } from './example-run.ts'
import type { ExampleVerdict } from '../../sdk/examples/check.ts'
import { fileText } from '../../fs/read-file.ts'
import { TERMINAL } from '../terminal.ts'
import { claimDirectory, withExampleCluster } from '../../sdk/examples/run.ts'

export function define(example: Command, run: Run): void {
  addCommand(example, 'list', 'list examples and whether their dependencies are installed').action(run(list))
  withCoordinator(addCommand(example, 'run <name>', 'install dependencies, run the example and check its result'))
    .option('--input <dir|file>', 'use your own input; skips the result check')
    .option('--out <dir>', 'output directory; default: example-NAME')
    .option('--gpu', 'run on an NVIDIA GPU: image-classification, text-generation')
    .addOption(overwriteOption())
    .addHelpText(
      'after',
      '\nFor an example with several cases, such as partitioning, NAME runs all of them, and NAME/CASE one.'
    )
    .action(run(runExample))
}

async function list(command: CommandOptions): Promise<void> {
  const rows = await Promise.all(
    (await allExamples()).map(async example => ({
      name: example.name,
      installed: await isInstalled(example),
      summary: example.summary
    }))
  )
  const columns: Columns<(typeof rows)[number]> = {
    example: row => row.name,
    ready: row => (row.installed ? 'yes' : 'gets packages first'),
    'what it does': row => row.summary
  }
  const json = rows.map(({ name, installed }) => ({ name, installed }))
  printRows(command.output, 'examples', rows, columns, json)
  if (command.output !== 'json') print('\nnightshift example run NAME')
}

interface RunCommand extends OutCommand {
  readonly input?: string
  readonly overwrite?: boolean
  readonly gpu?: boolean
}

/** Exits with 0 only if the result passes its checks, or the run succeeded on user input. */
async function runExample(name: string, command: RunCommand): Promise<number> {
  const example = await findExample(name, command)
  if (example.cases !== undefined && example.chosen === undefined) return await runCases(example, command)
  const startedAt = Date.now()
  const out = command.out ?? (await claimDirectory(`example-${name.replace('/', '-')}`))
  const { exitCode, ranMs, verdict } = await runAndCheck(example, { ...command, out })
  if (verdict === undefined) {
    if (exitCode === EXIT.done) await printProblems(out)
    return exitCode
  }
  const wrong = verdict.checks.filter(({ holds }) => !holds)
  if (command.output === 'json')
    printJson({ name, right: isRight(verdict), out, seconds: (Date.now() - startedAt) / 1000, ...verdict })
  else {
    await showVerdict(verdict, out)
    print(
      `${isRight(verdict) ? 'the result is right' : 'the result is WRONG'}; ` +
        `it took ${formatDuration(ranMs)} and is saved in ${out}`
    )
  }
  if (!isRight(verdict))
    return printError(
      new NightshiftError(
        'NS_E_RESULT_WRONG',
        `${name} failed these checks: ${wrong.map(({ what }) => what).join('; ')}`
      )
    )
  const gpu = example.usesGpu === true ? ' --gpu' : ''
  if (example.chosen === undefined)
    say(`make an app of your own from it: nightshift app new my-${name} --like ${name}${gpu}`)
  else say(`the same with your app and data: nightshift job run --app APP --input DATA${enginesOf(example.chosen)}`)
  return EXIT.done
}

const PROBLEM = '.problem.txt'
const MAX_LISTED_PROBLEMS = 10

/** Lists rejected inputs, for which the example wrote a problem file instead of a result. */
async function printProblems(out: string): Promise<void> {
  const found = (await readdir(out, { recursive: true })).filter(path => path.endsWith(PROBLEM)).sort()
  if (found.length > 0) say(`${counted(found.length, 'file')} could not be used:`)
  for (const path of found.slice(0, MAX_LISTED_PROBLEMS)) {
    const [why = ''] = (await fileText(join(out, path))).split('\n')
    say(`  ${escapeControls(why.slice(0, 300))}`)
  }
  if (found.length > MAX_LISTED_PROBLEMS)
    say(`  and ${found.length - MAX_LISTED_PROBLEMS} more: see the files *${PROBLEM} in ${out}`)
}

function isRight({ checks }: ExampleVerdict): boolean {
  return checks.length > 0 && checks.every(({ holds }) => holds)
}

interface CaseResult {
  readonly name: string
  /** undefined if skipped for a missing dependency */
  readonly right?: boolean
  /** check results, or how to install the dependency */
  readonly found: string
}

/** Runs all cases on one cluster. Cases with missing dependencies are reported as skipped. */
async function runCases(example: Example, command: RunCommand): Promise<number> {
  const cases = Object.entries(example.cases ?? {})
  if (command.input !== undefined)
    throw new NightshiftError('NS_E_USAGE', `--input is for one case, and ${example.name} has several`, {
      remedy: `name one of them: ${cases.map(([name]) => `${example.name}/${name}`).join(', ')}`
    })
  const out = command.out ?? (await claimDirectory(`example-${example.name}`))
  const results: CaseResult[] = []
  const leaving = new WaitController()
  try {
    await withExampleCluster(TERMINAL, { data: command.data, signal: leaving.signal }, async cluster => {
      for (const [name, { shows }] of cases) {
        const options = { ...command, output: 'table' as const, out: join(out, name), cluster }
        const ran = await runAndCheck(await findExample(`${example.name}/${name}`), options).catch(
          (failure: unknown): Partial<CheckedRun> => {
            printError(failure)
            return { error: errorView(failure) }
          }
        )
        leaving.signal.throwIfAborted()
        const result = { name, ...resultOf(ran) }
        results.push(result)
        if (command.output === 'table') print(`  ${markOf(result)}  ${name}: ${shows}; ${result.found}`)
      }
    })
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    return leaving.exitCode
  } finally {
    leaving.close()
  }
  const wrong = results.filter(({ right }) => right === false).map(({ name }) => name)
  const left = results.filter(({ right }) => right === undefined).map(({ name }) => name)
  if (command.output === 'json') printJson({ name: example.name, right: wrong.length === 0, cases: results })
  else if (wrong.length === 0)
    print(
      `the result is right, in ${counted(results.length - left.length, 'case')}` +
        (left.length === 0 ? '' : `; skipped because a tool is missing: ${left.join(', ')}`)
    )
  if (wrong.length > 0)
    return printError(
      new NightshiftError('NS_E_RESULT_WRONG', `${example.name} ran, but these are not right: ${wrong.join(', ')}`, {
        remedy: `look at one alone: nightshift example run ${example.name}/${wrong[0] ?? ''}`
      })
    )
  say(`one of them, with data of yours: nightshift example run ${example.name}/NAME --input FILE`)
  return EXIT.done
}

function resultOf({ verdict, error }: Partial<CheckedRun>): Omit<CaseResult, 'name'> {
  if (verdict !== undefined)
    return {
      right: isRight(verdict),
      found: verdict.checks.map(({ what, holds }) => (holds ? what : `NOT ${what}`)).join(', ')
    }
  return error?.code === 'NS_E_PLATFORM'
    ? { found: error.remedy ?? error.message }
    : { right: false, found: error?.message ?? 'there is no result' }
}

function markOf({ right }: CaseResult): string {
  return right === undefined ? '--' : right ? colours.green('ok') : colours.red('WRONG')
}

/** Formats a case's engines and parameters as command-line options. */
function enginesOf({ partitioner, assembler, param }: ExampleCase): string {
  const params = param.filter(text => /^(partitioner|assembler)\./.test(text))
  const options = params.map(text => ` --param ${quoted(text)}`)
  return ` --partitioner ${partitioner} --assembler ${assembler}${options.join('')}`
}

async function showVerdict({ checks, table = [], text, files = [] }: ExampleVerdict, out: string): Promise<void> {
  const columns = Object.keys(table[0] ?? {}).map(
    name => [name, (row: (typeof table)[number]) => String(row[name] ?? '')] as const
  )
  if (table.length > 0) printRows('table', 'rows', table, Object.fromEntries(columns))
  if (text !== undefined) print(text)
  for (const { path, about } of files) {
    const size = (await stat(join(out, path)).catch(() => undefined))?.size ?? 0
    print(`${join(out, path)}  ${formatBytes(size)}, ${about}`)
  }
  for (const { what, holds } of checks) print(`  ${holds ? colours.green('ok') : colours.red('WRONG')}  ${what}`)
}
