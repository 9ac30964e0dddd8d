import { randomBytes } from 'node:crypto'
import type { Command } from 'commander'
import { formatByc } from '../model/bytechip.ts'
import { NightshiftError } from '../model/errors.ts'
import { counted } from '../model/labels.ts'
import { peerVerifier } from '../protocol/signing.ts'
import { dataDirectory } from '../util/paths.ts'
import type { JobReceiptCheck } from '../verification/check-receipt.ts'
import { isCommandRecipe } from '../verification/command-recipe.ts'
import type { JobStatement } from '../verification/job-receipt.ts'
import type { Problems } from '../verification/sealed-file.ts'
import type { WorkerReceiptCheck, WorkerStatement } from '../verification/worker-receipt.ts'
import { addCommand, ALLOW_PROCESS_ISOLATION, type Run, integerInRange, withCoordinator } from './options.ts'
import { type CommandOptions, EXIT, printResult } from './output.ts'
import { formatTime, present } from '../util/format.ts'
import { ChunkSample, rerunChunks, type RerunSources } from '../sdk/receipts/rerun.ts'
import { checkReceiptFile, compareOutputs } from '../sdk/receipts/check.ts'
import { exportWorkerReceipt } from '../node/receipt-export.ts'
import { TERMINAL } from './terminal.ts'
import type { JobRecipe } from '../coordinator/io/job-receipt.ts'
import { REVISED_SETTINGS } from '../model/job-settings.ts'
import { changeText, settingText } from '../model/job-history.ts'
import { quoted } from '../model/shell-word.ts'

const VERIFY_HELP = `
The exit code is 4 if a check fails. --rerun checks the app and the sampled chunks against the receipt before running
them. It does not prove that the parameters are the ones you intended, that the chunks cover the whole input, or that
the output was assembled from their results.`

const UNVERIFIED = '  unverified  each command ran on an own machine, and nothing checked its result'

export function define(receipt: Command, run: Run): void {
  withCoordinator(addCommand(receipt, 'verify <file>', "verify a receipt's signatures and totals, offline"))
    .option('--outputs <dir>', 'compare these output files with those of the job')
    .option('--rerun <n>', 'rerun N randomly sampled chunks locally', integerInRange(1, 1_000_000))
    .option('--seed <text>', 'seed for a reproducible sample')
    .option('--app <dir>', 'for --rerun: app directory; default: by hash from the coordinator')
    .option('--input <file|dir|->', 'for --rerun: the input of the job, to be partitioned again')
    .option(...ALLOW_PROCESS_ISOLATION)
    .option('--chunks <dir>', 'for --rerun: its chunks as data_<n>.bin, if it used a custom partitioner')
    .addHelpText('after', VERIFY_HELP)
    .action(run(verify))
  addCommand(receipt, 'export', "export a stopped worker's work and payments as a signed receipt")
    .requiredOption('--out <file>', 'output file')
    .option('--data <dir>', 'worker data directory')
    .action(run(exportLifetime))
}

interface VerifyCommand extends CommandOptions, RerunSources {
  readonly outputs?: string
  readonly rerun?: number
  readonly seed?: string
}

type Rerun = { readonly chunks: readonly number[]; readonly seed: string }

/** Verifies a receipt offline. Exits with 4 if a check fails. */
async function verify(file: string, command: VerifyCommand): Promise<number> {
  const sample =
    command.rerun === undefined
      ? undefined
      : new ChunkSample(command.rerun, command.seed ?? randomBytes(8).toString('hex'))
  const { job, worker, recipe, problems } = await checkReceiptFile(file, { verify: peerVerifier() }, line =>
    sample?.offer(line)
  )
  if (worker !== undefined && (command.outputs ?? sample) !== undefined)
    problems.add('file', 'it is the receipt of a worker, which has no outputs to compare and no chunks to run')
  if (sample !== undefined && isCommandRecipe(recipe))
    throw new NightshiftError('NS_E_USAGE', 'the receipt of a "map" has no commands to run again', {
      remedy: 'leave out --rerun; the receipt of a "map --isolated" has them'
    })
  if (command.outputs !== undefined && job !== undefined)
    await compareOutputs(job.sums.outputs, command.outputs, problems)
  let rerun: Rerun | undefined
  if (sample !== undefined && problems.count === 0 && job?.statement !== undefined) {
    const outputs = command.outputs === undefined ? undefined : { dir: command.outputs, files: job.sums.outputs }
    const receipt = { file, statement: job.statement, recipeText: recipe, outputs }
    rerun = { chunks: await rerunChunks(TERMINAL, sample, receipt, command, problems), seed: sample.seed }
  }
  const ok = problems.count === 0
  const summary = { ok, problems: problems.named, count: problems.count }
  const statement = worker?.statement ?? job?.statement
  const attestations = job?.statement === undefined ? undefined : job.attestations
  const unverified = job?.apps.at(-1)?.unverified
  const lines = (): readonly string[] => {
    if (!ok) return problemLines(file, problems)
    if (worker?.statement !== undefined) return workerLines(file, worker, worker.statement)
    if (job?.statement === undefined) return []
    const spec = isCommandRecipe(recipe) ? undefined : (JSON.parse(recipe) as JobRecipe)
    const notes = spec === undefined ? [UNVERIFIED] : revisionLines(spec)
    const level = confidenceText(job, job.statement, spec)
    return [...jobLines(file, command.outputs, job, job.statement, level, rerun), ...notes]
  }
  printResult(command.output, { ...summary, statement, attestations, rerun, unverified }, ...lines())
  return ok ? EXIT.done : EXIT.verification
}

function problemLines(file: string, { named, count }: Problems): string[] {
  return present(
    `${file} does NOT hold:`,
    ...named.map(({ where, what }) => `  ${where}: ${what}`),
    count > named.length && `  and ${count - named.length} more`
  )
}

function workerLines(file: string, { works }: WorkerReceiptCheck, statement: WorkerStatement): string[] {
  return [
    `${file} holds: worker ${statement.worker}, ` +
      `${counted(statement.receipts, 'receipt')}, which pay for ${works} results listed here`,
    ...statement.coordinators.map(
      ({ coordinator, cumulative, seq }) =>
        `  coordinator ${coordinator} has signed for ${formatByc(BigInt(cumulative))} BYC in all, with receipt ${seq}`
    )
  ]
}

function confidenceText({ apps }: JobReceiptCheck, { confidence }: JobStatement, spec: JobRecipe | undefined): string {
  if (apps.some(app => app.isPlausibilityOnly === true)) return 'none: results are only plausible'
  const achieved = `${confidence.achieved ?? 'none'} % in the long run`
  if (spec?.config.replicas !== undefined) return `${achieved}, ${spec.config.replicas} must agree`
  return spec?.config.confidence === undefined ? achieved : `${achieved}, ${confidence.asked} % asked for`
}

function jobLines(
  file: string,
  outputs: string | undefined,
  { attestations, apps, decidedBy, reusedFrom }: JobReceiptCheck,
  statement: JobStatement,
  level: string,
  rerun: Rerun | undefined
): string[] {
  const { checks } = statement
  const paidWorkers = statement.workers.filter(({ paid }) => paid !== '0').length
  const appText = ({ name, appHash }: (typeof apps)[number], place: number): string =>
    `${counted(decidedBy[place] ?? 0, 'chunk')} by ${name} (${appHash.slice(0, 12)})`
  return present(
    `${file} holds: job ${statement.job}, ${statement.state}, signed by coordinator ${statement.coordinator}`,
    `  chunks      ${statement.decided} decided, ${statement.failed} failed, ${statement.chunks} in all; ` +
      (statement.released === undefined ? '' : `${statement.released} more were consumed and released; `) +
      `${attestations} attestations hold`,
    apps.length > 1 && `  apps        ${apps.map(appText).join(', ')}`,
    ...apps.flatMap(({ assets = {} }, place) =>
      Object.entries(assets).map(
        ([slot, version]) => `  asset       ${slot} is sha256:${version} in ${counted(decidedBy[place] ?? 0, 'chunk')}`
      )
    ),
    ...[...reusedFrom].map(([job, count]) => `  reused      ${counted(count, 'result')} of job ${job}`),
    `  paid        ${formatByc(BigInt(statement.paid))} BYC to ${counted(paidWorkers, 'worker')}; ` +
      counted(statement.executions, 'execution'),
    `  confidence  ${level}; ` +
      `${counted(checks.audits, 'result')} audited at random, ${counted(statement.disputes, 'chunk')} ` +
      `with results that differed, ${counted(statement.strikes, 'result')} found wrong, ` +
      `${counted(statement.referenceRuns, 'chunk')} run by the coordinator itself`,
    ...[...new Set(apps.flatMap(({ unverified = [] }) => unverified))].map(files => `  unverified  ${files}`),
    outputs !== undefined && `  outputs     ${statement.outputs} files in ${outputs} are those of the receipt`,
    rerun !== undefined &&
      `  run again   ${rerun.chunks.length} chunks gave the same: ${rerun.chunks.join(', ')} (--seed ${rerun.seed})`
  )
}

/** The changes of settings that decide which results a job has. */
function revisionLines({ revisions = [], config }: JobRecipe): string[] {
  return revisions.map((before, i) => {
    const after = revisions[i + 1] ?? config
    const changes = REVISED_SETTINGS.flatMap(name => {
      const [from, to] = [before[name], after[name]].map(value => (value === undefined ? value : settingText(value)))
      return from === to ? [] : changeText({ name, from, to: to ?? 'not set' })
    })
    return `  changed     ${formatTime(before.until)}: ${changes.join(', ')}`
  })
}

async function exportLifetime(command: CommandOptions & { readonly out: string }): Promise<void> {
  const { out } = command
  await exportWorkerReceipt(command.data ?? dataDirectory('worker'), out)
  printResult(
    command.output,
    { out },
    `the receipts are in ${out}; check them anywhere with: nightshift receipt verify ${quoted(out)}`
  )
}
