// Finds the settings under which the runs of `map` commands on this machine count as equal.
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { globTest, hasOwnExtension, narrowGlob } from '../../data/compare/globs.ts'
import { comparedFileTest, ruleFinder } from '../../data/compare/rules.ts'
import { fileBytes } from '../../fs/read-file.ts'
import type { Manifest } from '../../model/block.ts'
import { commandFileName, isCommandOutput, STDERR, STDOUT } from '../../model/command-results.ts'
import {
  type CompareRules,
  type CompareSettings,
  type Difference,
  MAX_DIFFERENCE_CHARS
} from '../../model/comparison.ts'
import { compareSettingsOf } from '../../model/job-comparison.ts'
import {
  dropsLines,
  isNamedLikeLog,
  narrowestSettings,
  proposedRule,
  type ProposedSettings,
  widened
} from '../../model/proposed-rules.ts'
import type { KeptRun, RunComparer } from './compare-runs.ts'

export interface CommandRuns {
  /** the command's values */
  readonly inputs: readonly string[]
  readonly baseline: KeptRun
  readonly repeats: KeptRun[]
  /** with the numeric kernels of other CPUs */
  readonly varied: KeptRun[]
}

/** What is done about a file that differs. With `class`, only machines of one kind are compared. */
export interface Treatment {
  readonly how: 'rule' | 'class' | 'unverified'
  readonly difference: Difference
  /** the likes of the file in other commands */
  readonly glob: string
}

export type GivenSettings = ProposedSettings & { readonly tolerance?: number | undefined }

/** A command comes first, and only its output shows the noise. Each round reports a limited number of files. */
const MAX_ROUNDS = 8
/** More than this is a measured time or a random number, not rounding. It includes the margin of a proposal. */
const MAX_RELATIVE_NOISE = 0.01

export class SettingsSearch {
  /** by the name that the command gave the file */
  readonly treatments = new Map<string, Treatment>()
  readonly #manifest: Manifest
  readonly #given: GivenSettings
  readonly #samples: readonly CommandRuns[]
  readonly #compare: RunComparer
  #rules: CompareRules

  constructor(manifest: Manifest, given: GivenSettings, samples: readonly CommandRuns[], compare: RunComparer) {
    this.#manifest = manifest
    this.#given = given
    this.#samples = samples
    this.#compare = compare
    this.#rules = given.compare ?? {}
  }

  get isByClass(): boolean {
    const { determinism = this.#manifest.determinism } = this.#given
    return determinism === 'class' || this.treatments.values().some(({ how }) => how === 'class')
  }

  get settings(): ProposedSettings {
    const { check = this.#checkedGlobs(), tolerance = 0, determinism, compare = {} } = this.#given
    const statesNumbers = Object.values(compare).some(
      ({ through: _, ignore: __, ...rule }) => Object.keys(rule).length > 0
    )
    const isExact = tolerance === 0 && (determinism === undefined ? !statesNumbers : determinism !== 'fuzzy')
    return {
      check,
      ...narrowestSettings(this.#rules, isExact ? 'bitwise' : undefined, this.isByClass ? 'class' : undefined)
    }
  }

  /** Exactly as a job with `settings` would have them. */
  get compareSettings(): CompareSettings {
    const config = { ...this.settings, tolerance: this.#given.tolerance || undefined }
    return compareSettingsOf({ app: { manifest: this.#manifest }, config })
  }

  /** The files and streams of a run that are compared. */
  checkedFiles(run: KeptRun): readonly string[] {
    return outputsOf(run, comparedFileTest(this.compareSettings))
  }

  async run(): Promise<void> {
    for (const kind of ['repeats', 'varied'] as const)
      for (let round = 0, hasChanged = true; hasChanged && round < MAX_ROUNDS; round++) {
        hasChanged = false
        for (const sample of this.#samples)
          for (const other of kind === 'varied' && this.isByClass ? [] : sample[kind]) {
            const [settings, tried] = [this.compareSettings, this.#rules]
            const { largest } = await this.#compare(settings, sample.baseline, other)
            for (const found of largest) {
              const difference = await withLines(found, settings, [sample.baseline, other])
              hasChanged = this.#treat(sample, difference, tried, kind === 'varied') || hasChanged
            }
          }
      }
  }

  /**
   * @param tried the rules under which the difference was found
   * @returns whether the settings may have changed
   */
  #treat({ baseline, inputs }: CommandRuns, found: Difference, tried: CompareRules, isVaried: boolean): boolean {
    const file = commandFileName(found.file)
    const known = this.treatments.get(file)
    if (known !== undefined && known.how !== 'rule') return false
    const files = outputsOf(baseline)
    const isDispensable =
      this.#given.check === undefined && files.some(other => other !== STDOUT && !isNamedLikeLog(other))
    const isLog = file === STDERR ? this.#given.check === undefined : isNamedLikeLog(file) && isDispensable
    const { glob: byExtension = '', rule } = proposedRule(found) ?? {}
    const own = narrowGlob(file, files, inputs)
    const isOfAll = this.#samples.every(sample => outputsOf(sample.baseline).some(globTest(byExtension || '*')))
    const glob = !dropsLines(found) && hasOwnExtension(file, inputs) && isOfAll ? byExtension : own
    const isRounding = found.noise?.every(({ relative = 0 }) => relative <= MAX_RELATIVE_NOISE) !== false
    const wider = rule && isRounding && !isLog ? widened(this.#rules[glob] ?? {}, rule) : undefined
    const difference = { ...found, file }
    if (wider === undefined || JSON.stringify(wider) === JSON.stringify(tried[glob])) {
      const dependsOnCpu = isVaried && !isLog && !(file === STDOUT && isDispensable)
      this.treatments.set(file, { how: dependsOnCpu ? 'class' : 'unverified', difference, glob: own })
      // a rule that did not suffice is of no use
      if (!dependsOnCpu && known !== undefined)
        this.#rules = {
          ...Object.fromEntries(Object.entries(this.#rules).filter(([key]) => key !== own)),
          ...this.#given.compare
        }
      return true
    }
    this.#rules = { ...this.#rules, [glob]: wider }
    this.treatments.set(file, known ?? { how: 'rule', difference, glob: own })
    return true
  }

  /** Undefined if every file can be compared. A log that agreed may still have a time in it. */
  #checkedGlobs(): string[] | undefined {
    const dropped = [...this.treatments.values()].filter(({ how }) => how === 'unverified')
    if (dropped.length === 0) return undefined
    const tests = dropped.map(({ glob }) => globTest(glob))
    const globs = this.#samples.flatMap(({ baseline, inputs }) => {
      const files = outputsOf(baseline)
      const kept = files.filter(file => !isNamedLikeLog(file) && !tests.some(matches => matches(file)))
      const others = [
        ...files.filter(file => !kept.includes(file)),
        ...dropped.map(({ difference }) => difference.file)
      ]
      return kept.map(file => narrowGlob(file, others, inputs))
    })
    return [...new Set(globs)]
  }
}

const MAX_QUOTED_BYTES = 16 * 1024 ** 2

/** Whole lines tell a time or a seed from a result, where two numbers do not. */
async function withLines(found: Difference, settings: CompareSettings, runs: readonly KeptRun[]): Promise<Difference> {
  const { numberLine } = found
  if (numberLine === undefined || ruleFinder(settings)(found.file).through !== undefined) return found
  const lines: string[] = []
  for (const { dir } of runs) {
    const text = (await buffer(fileBytes(join(dir, found.file), { end: MAX_QUOTED_BYTES }))).toString()
    const line = text.includes('\0') ? undefined : text.split('\n')[numberLine - 1]
    if (line === undefined || line.length > MAX_DIFFERENCE_CHARS) return found
    lines.push(JSON.stringify(line.trim()))
  }
  return { ...found, place: `line ${numberLine}`, expected: lines[0] ?? '', actual: lines[1] ?? '' }
}

/** A stream has at least the runner's token of 32 characters, on a line of its own. */
const EMPTY_STREAM_BYTES = 34

/** The names of a run's files, and of the streams that its command printed to. */
export function outputsOf({ files }: KeptRun, isWanted: (path: string) => boolean = () => true): readonly string[] {
  return files.flatMap(({ path, size }) => {
    const name = commandFileName(path)
    const isSilent = (name === STDOUT || name === STDERR) && size <= EMPTY_STREAM_BYTES
    return isCommandOutput(path) && !isSilent && isWanted(path) ? name : []
  })
}
