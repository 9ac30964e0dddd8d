import { setTimeout as delay } from 'node:timers/promises'
import { unmatchedGlobs } from '../../data/compare/globs.ts'
import type { Manifest } from '../../model/block.ts'
import { commandFileName, globForChunks, isCommandOutput, STDOUT } from '../../model/command-results.ts'
import type { Difference } from '../../model/comparison.ts'
import { describeDifference } from '../../model/difference-text.ts'
import { errorMessage } from '../../model/errors.ts'
import { unmatchedChecksError } from '../../model/job-comparison.ts'
import { isNamedLikeLog, type ProposedSettings } from '../../model/proposed-rules.ts'
import { type GivenSettings, outputsOf, type CommandRuns, SettingsSearch, type Treatment } from './command-settings.ts'
import type { KeptRun, RunComparer } from './compare-runs.ts'
import { CLOCK_TICK_MS } from './determinism.ts'
import { type MachineVariant, machineVariants } from './machine-variants.ts'

/** Runs one of the tested commands, and throws if it fails. */
export type TestRunner = (index: number, variant: MachineVariant) => Promise<KeptRun>

export interface TestedCommand extends Pick<CommandRuns, 'inputs'> {
  /** the outputs that its line names */
  readonly named: readonly string[]
}

export interface TestVerdict {
  /** of the first command, as are the others */
  readonly files: readonly { readonly file: string; readonly isChecked: boolean; readonly treatment?: Treatment }[]
  /** they have passed a further run */
  readonly settings?: ProposedSettings
  /** why there are none */
  readonly problem?: string
}

interface Tools {
  readonly run: TestRunner
  readonly compare: RunComparer
  readonly say: (text: string) => void
  readonly signal: AbortSignal
}

const MAX_FURTHER_RUNS = 3

/** Repeats the first command, also as on other CPUs. The settings that follow from that must then hold for the last. */
export async function testCommands(
  manifest: Manifest,
  given: GivenSettings,
  commands: readonly TestedCommand[],
  { run, compare, say, signal }: Tools
): Promise<TestVerdict> {
  // as in a job, whose compared containers see only their own CPUs
  const cpus = Math.max(1, Math.ceil(manifest.device_requirements.min_cpu ?? 1))
  const plain = { cpus, env: {} }
  const samples: CommandRuns[] = []
  for (const [i, { inputs }] of commands.entries())
    samples.push({ inputs, baseline: await run(i, plain), repeats: [], varied: [] })
  const [first, last = first] = samples as [CommandRuns, CommandRuns?]
  const outputs = samples.flatMap(({ baseline }) => baseline.files.filter(({ path }) => isCommandOutput(path)))
  const unmatched = unmatchedGlobs(given.check ?? [], outputs, globForChunks)
  if (unmatched.length > 0) throw unmatchedChecksError(unmatched)
  await delay(CLOCK_TICK_MS, undefined, { signal })
  first.repeats.push(await run(0, plain))
  const twins: (() => Promise<CommandRuns>)[] = []
  for (const variant of machineVariants(manifest))
    try {
      const baseline = await run(0, { ...variant, cpus })
      first.varied.push(baseline)
      twins.push(async () => ({ ...first, baseline, repeats: [await run(0, { ...variant, cpus })], varied: [] }))
    } catch (error) {
      signal.throwIfAborted()
      say(`warning: that run is not compared: ${errorMessage(error)}`)
    }
  for (let further = 1; ;) {
    const search = new SettingsSearch(manifest, given, samples, compare)
    await search.run()
    // The CPU is the cause only if a run as on another one repeats too.
    if (twins.length > 0 && search.treatments.values().some(({ how }) => how === 'class')) {
      for (const twin of twins.splice(0)) samples.push(await twin())
      continue
    }
    const checked = search.checkedFiles(first.baseline)
    const files = outputsOf(first.baseline).map(file => {
      const treatment = search.treatments.get(file)
      return { file, isChecked: checked.includes(file), ...(treatment && { treatment }) }
    })
    const obstacle = obstacleOf(search, checked, commands[0]?.named ?? [], given)
    if (obstacle !== undefined) return { files, problem: differs(obstacle) }
    const again = await run(commands.length - 1, plain)
    const { largest, remainders = [] } = await compare(search.compareSettings, last.baseline, again)
    if (largest[0] === undefined) {
      const ofFirst =
        last === first ? undefined : await compare(search.compareSettings, first.baseline, first.repeats[0] as KeptRun)
      const blind = remainders.find(({ sha256 }) => ofFirst?.remainders?.some(other => other.sha256 === sha256))
      if (blind === undefined) return { files, settings: search.settings }
      return {
        files,
        problem:
          `${commandFileName(blind.file)} differs, and what can be compared is the same for both commands. ` +
          'If they do have the same answer, test with other inputs'
      }
    }
    if (further++ === MAX_FURTHER_RUNS) return { files, problem: differs(largest[0]) }
    last.repeats.push(again)
  }
}

/** A difference that leaves nothing worth checking, or that is in a file on which the user insists. */
function obstacleOf(
  { treatments }: SettingsSearch,
  checked: readonly string[],
  named: readonly string[],
  { check }: GivenSettings
): Difference | undefined {
  const varying = [...treatments.values()].flatMap(({ how, difference }) => (how === 'unverified' ? difference : []))
  const results = varying.filter(({ file }) => !isNamedLikeLog(file))
  const ofRunner = varying.find(({ file }) => file === '' || file.startsWith('.nightshift/'))
  const ofNamed = results.find(({ file }) => named.includes(file))
  if (ofRunner !== undefined || check !== undefined) return ofRunner ?? varying[0]
  if (ofNamed !== undefined && !checked.some(file => named.includes(file) && !isNamedLikeLog(file))) return ofNamed
  return checked.every(isNamedLikeLog)
    ? (results.find(({ file }) => file !== STDOUT) ?? results[0] ?? varying[0])
    : undefined
}

function differs(difference: Difference): string {
  const text = describeDifference({ ...difference, file: commandFileName(difference.file) })
  return `runs of one command on this machine differ in ${text}`
}
