import { describeDifference } from '../../model/difference-text.ts'
import { NightshiftError } from '../../model/errors.ts'
import { optionsOf } from '../../model/proposed-rules.ts'
import type { TestVerdict } from '../../sdk/local/command-test.ts'
import { quoted } from '../../model/shell-word.ts'
import { EXIT, print, printError, printJson, say } from '../output.ts'
import type { MapOptions } from './options.ts'
import type { MapWords } from './request.ts'

const TREATMENTS = {
  rule: 'checked with a rule',
  class: 'checked among machines of one kind',
  unverified: 'unverified'
}
const MAX_LISTED_FILES = 30

/**
 * Prints what `map --test` found, with the line alone on standard output. Returns the exit code.
 * @param returned the outputs that the line has to name
 */
export function reportTest(
  { files, settings, problem }: TestVerdict,
  returned: readonly string[],
  words: MapWords,
  options: MapOptions
): number {
  // equal bytes are the default
  const isPlain = settings?.compare === undefined && settings?.determinism === 'bitwise'
  const added = settings && [
    ...optionsOf(isPlain ? { check: settings.check } : settings),
    ...returned.flatMap(name => ['--return', name])
  ]
  const line = added && lineWith(words, added, options.tolerance === 0 && !isPlain)
  const error = problem === undefined ? undefined : cannotRepeat(problem)
  if (options.output === 'json') {
    const listed = files.map(({ file, isChecked, treatment }) => ({
      file,
      checked: isChecked && error === undefined,
      difference: treatment && describeDifference(treatment.difference)
    }))
    printJson({
      ok: error === undefined,
      files: listed,
      options: added,
      line,
      error: error && { code: error.code, message: error.message }
    })
  } else {
    const differingFirst = files.toSorted(
      (a, b) => Number(a.treatment === undefined) - Number(b.treatment === undefined)
    )
    for (const { file, isChecked, treatment } of differingFirst.slice(0, MAX_LISTED_FILES))
      if (treatment !== undefined)
        say(`differs, ${TREATMENTS[treatment.how]}: ${describeDifference(treatment.difference)}`)
      else say(`${isChecked ? 'agrees' : 'not compared'}: ${file}`)
    if (files.length > MAX_LISTED_FILES)
      say(`and ${files.length - MAX_LISTED_FILES} more files; --output json lists all`)
    if (error !== undefined) printError(error)
    if (line !== undefined) {
      say('This line has passed a further run. Use it if no result that matters to you is unverified:')
      print(line)
    }
  }
  return error === undefined ? EXIT.done : EXIT.verification
}

function cannotRepeat(problem: string): NightshiftError {
  return new NightshiftError('NS_E_NOT_DETERMINISTIC', `volunteers could not check this command: ${problem}`, {
    remedy:
      'give the program a fixed seed and turn off its timings, or drop such lines with --compare-through, ' +
      'and test again. Otherwise leave out --trust open'
  })
}

/** The typed line, with these words in place of `--test` and of the options that they repeat. */
function lineWith({ all, command }: MapWords, added: readonly string[], dropsTolerance: boolean): string {
  const replaced = [
    '--check',
    '--compare',
    '--compare-through',
    '--determinism',
    ...(dropsTolerance ? ['--tolerance'] : [])
  ]
  const before = all.slice(0, all.length - command.length)
  const kept = before.flatMap((word, i) => {
    if (replaced.includes(word.replace(/=.*/s, '')) || replaced.includes(before[i - 1] ?? '')) return []
    return word === '--test' ? added : word
  })
  return ['nightshift', 'map', ...kept, ...command].map(quoted).join(' ')
}
