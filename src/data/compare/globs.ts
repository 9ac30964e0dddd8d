import { pathPattern } from '../../fs/path-pattern.ts'
import { STDERR, STDOUT } from '../../model/command-results.ts'
import { escapeGlob, globOf } from '../../model/proposed-rules.ts'

const nameOf = (path: string): string => path.slice(path.lastIndexOf('/') + 1)

/** A glob without a slash matches a file's name in any directory. */
export function globTest(glob: string): (path: string) => boolean {
  const matches = pathPattern(glob, { hidden: true })
  return glob.includes('/') ? matches : path => matches(nameOf(path))
}

export function unmatchedGlobs(
  globs: readonly string[],
  files: readonly { readonly path: string }[],
  translate = (glob: string): string => glob
): readonly string[] {
  const paths = files.map(({ path }) => path)
  return globs.filter(glob => !paths.some(globTest(translate(glob))))
}

/** The names of a command's values, with and without their extensions; the longest first. */
function stemsOf(inputs: readonly string[]): string[] {
  const stems = inputs.flatMap(input => [nameOf(input), nameOf(input).replace(/\.[^.]*$/, '')])
  return stems.filter(Boolean).sort((a, b) => b.length - a.length)
}

/** Whether a file's name ends in a type, and not in the name of its command's input, as `tree.g1` of `g1.phy` does. */
export function hasOwnExtension(file: string, inputs: readonly string[]): boolean {
  const glob = globOf(file)
  const isOfInput = (input: string): boolean => {
    const stem = nameOf(input).replace(/(?<=.)\.[^.]*$/, '')
    // A single letter is in many a type by chance.
    return (
      stem !== '' && (glob === `*.${stem}` || (!/^[a-z]$/i.test(stem) && (file.endsWith(stem) || glob.includes(stem))))
    )
  }
  return glob.startsWith('*.') && !inputs.some(isOfInput)
}

/**
 * The widest glob for the likes of `file` in other chunks that matches none of `others`.
 * @param inputs the values of its command, which other commands have other ones in place of
 */
export function narrowGlob(file: string, others: readonly string[], inputs: readonly string[] = []): string {
  if (file === STDOUT || file === STDERR) return file
  const stems = stemsOf(inputs)
  const general = (text: string): string => {
    const parts = stems.reduce((split, stem) => split.flatMap(part => part.split(stem)), [text])
    return parts
      .map(escapeGlob)
      .join('*')
      .replaceAll(/[\d*]+/g, '*')
  }
  const name = nameOf(file)
  const suffixes = [...name.matchAll(/(?<=.)[._-]/g)].map(({ index }) => `*${general(name.slice(index))}`).reverse()
  const widest = hasOwnExtension(file, inputs) ? [globOf(file)] : []
  const byName = stems.some(stem => name.includes(stem)) ? [general(name)] : [...suffixes.slice(1), general(name)]
  const candidates = [...widest, ...byName, general(file), escapeGlob(name)]
  return candidates.find(glob => !others.some(other => other !== file && globTest(glob)(other))) ?? escapeGlob(file)
}
