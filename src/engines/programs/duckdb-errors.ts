import { NOT_UTF8 } from '../heads.ts'
import { ReportedFailure } from './program.ts'

/** Causes that DuckDB does not name so that people know what to do. */
const CAUSES: readonly (readonly [words: RegExp, what: string, remedy: string])[] = [
  [
    /state machine reached an invalid state/,
    'has line ends of several kinds, or a quote in a wrong place',
    'give all lines the same end: dos2unix FILE'
  ],
  // the second is how it fails where only some columns are read
  [/Invalid unicode|INTERNAL Error: Attempted to access index/, NOT_UTF8.what, NOT_UTF8.remedy]
]

/** DuckDB explains itself, then lists options of its own, which people cannot set here. */
export function explainDuckdbError({ message }: Error): ReportedFailure {
  const [, path = 'a table'] = /^\s*file ?= ?(.*)$/m.exec(message) ?? []
  const file = withoutFolders(path)
  for (const [words, what, remedy] of CAUSES)
    if (words.test(message)) return new ReportedFailure(`${file} ${what}`, remedy)
  const [, line] = /CSV Error on Line: (\d+)/.exec(message) ?? []
  const [told = ''] = message.split(/\n\s*(?:Possible|Potential) (?:solutions?|fix(?:es)?)|\n\s*LINE \d/i)
  const text = told
    .replace(/^[A-Z][\w ]*Error: (?:CSV Error on Line: \d+)?/, '')
    .replaceAll(/\s+/g, ' ')
    .trim()
    .slice(0, 600)
  if (line !== undefined)
    return new ReportedFailure(
      `${file} cannot be read at line ${line}: ${text}`,
      'correct that line: a missing quote or an extra column is the usual cause'
    )
  const isRule = text.includes('has different values')
  return new ReportedFailure(
    withoutFolders(text),
    isRule
      ? 'say how they become one value with "combine": sum, min, max, first or last'
      : 'correct the table or the parameter'
  )
}

function withoutFolders(text: string): string {
  const folders = [process.env['SOURCE_DIR'], process.env['TASK_RESULTS_DIR']].filter(dir => dir !== undefined)
  return folders.reduce((rest, dir) => rest.replaceAll(`${dir}/`, ''), text)
}
