import { NightshiftError } from '../model/errors.ts'

/** Maximum brace expansions of one pattern. */
const MAX_ALTERNATIVES = 100
/** Maximum pattern length; no path is longer. */
const MAX_PATTERN_CHARS = 1024
/** Maximum total length of the expanded patterns. Each character costs about 200 bytes of memory. */
const MAX_EXPANDED_CHARS = MAX_ALTERNATIVES * MAX_PATTERN_CHARS
/** Comparison budget per path, average and peak. Matching blocks the event loop. */
const STEPS_PER_PATH = 50_000
const MAX_STEPS = 1_000_000

/** Matches one character, or any number (`*`). */
type CharMatcher = 'any' | ((character: string) => boolean)
/** Matches one path segment, or any number (`**`). */
type SegmentMatcher = 'any' | { readonly signs: readonly CharMatcher[]; readonly mayBeHidden: boolean }

/**
 * Compiles globs such as `logs/{a,b}/2026-*.gz` into a predicate that is true if any matches. Supports `*`, `**`, `?`,
 * `[a-z]` and braces.
 *
 * Glob libraries compile to regular expressions, which allows ReDoS. Patterns and paths may both be untrusted, so
 * matching here is O(pattern × path) and has a step budget.
 * @param hidden whether `*` matches dotfiles
 * @throws NS_E_USAGE if a pattern is too long or has over 100 expansions; the predicate throws it when over budget
 */
export function pathPattern(
  patterns: string | readonly string[],
  { hidden }: { readonly hidden: boolean }
): (path: string) => boolean {
  const all = [patterns].flat()
  let left = MAX_STEPS
  const tooSlow = (): NightshiftError =>
    new NightshiftError('NS_E_USAGE', `it takes too long to compare names with ${all.join(', ').slice(0, 200)}`, {
      remedy: 'use fewer patterns, or shorter ones'
    })
  const step = (): void => {
    if (--left < 0) throw tooSlow()
  }
  const plain = all.flatMap(expandBraces)
  if (plain.reduce((sum, { length }) => sum + length, 0) > MAX_EXPANDED_CHARS) throw tooSlow()
  const alternatives = plain.map(one => one.split('/').map(part => compileSegment(part, hidden, step)))
  const matchesSegment = ({ signs, mayBeHidden }: Exclude<SegmentMatcher, 'any'>, name: readonly string[]): boolean =>
    (mayBeHidden || name[0] !== '.') && matchSequence(signs, name, (matcher, character) => matcher(character), step)
  return path => {
    left = Math.min(MAX_STEPS, left + STEPS_PER_PATH)
    const names = path.split('/').map(name => [...name])
    return alternatives.some(parts =>
      matchSequence(parts, names, matchesSegment, step, name => hidden || name[0] !== '.')
    )
  }
}

/**
 * The files that match any of the patterns, or all if there are none.
 * @param unmatched makes the error for a pattern that matches no file, which may be a typing mistake
 */
export function selectByPatterns<T extends { readonly path: string }>(
  files: readonly T[],
  patterns: readonly string[] | undefined,
  unmatched: (pattern: string) => Error,
  options = { hidden: true }
): readonly T[] {
  if (patterns === undefined) return files
  const matchesAny = pathPattern(patterns, options)
  const selected = files.filter(({ path }) => matchesAny(path))
  for (const pattern of patterns) {
    const matches = pathPattern(pattern, options)
    if (!selected.some(({ path }) => matches(path))) throw unmatched(pattern)
  }
  return selected
}

/**
 * Wildcard matching that backtracks only to the last wildcard: extending an earlier one would only leave fewer values
 * for the rest.
 * @param step called for each comparison
 * @param mayTake whether a wildcard may consume a value
 */
function matchSequence<W, V>(
  wanted: readonly ('any' | W)[],
  values: readonly V[],
  matchesOne: (wanted: W, value: V) => boolean,
  step: () => void,
  mayTake: (value: V) => boolean = () => true
): boolean {
  let at = 0
  let afterAny = -1
  let taken = 0
  for (let i = 0; i < values.length;) {
    step()
    const next = wanted[at]
    if (next === 'any') {
      afterAny = ++at
      taken = i
    } else if (next !== undefined && matchesOne(next, values[i] as V)) {
      at++
      i++
    } else if (afterAny >= 0 && mayTake(values[taken] as V)) {
      at = afterAny
      i = ++taken
    } else return false
  }
  return wanted.slice(at).every(rest => rest === 'any')
}

function compileSegment(part: string, hidden: boolean, step: () => void): SegmentMatcher {
  if (part === '**') return 'any'
  const signs: CharMatcher[] = []
  for (const [token, escaped, set] of part.matchAll(/\\(.)|\[([!^]?\]?[^\]]*)\]|\*+|./gsu)) {
    if (token.startsWith('*')) signs.push('any')
    else if (token === '?') signs.push(() => true)
    else if (set !== undefined && set !== '') signs.push(compileClass(set, step))
    else for (const wanted of escaped ?? token) signs.push(character => character === wanted)
  }
  return { signs, mayBeHidden: hidden || /^\\?\./.test(part) }
}

/** Compiles a character class such as `a-z_` or `!a-z`. Each range costs a step, as there may be hundreds. */
function compileClass(text: string, step: () => void): CharMatcher {
  const isNegated = /^[!^]/.test(text)
  const ranges = [...text.slice(isNegated ? 1 : 0).matchAll(/(.)-(.)|./gsu)].map(
    ([one, first = one, last = one]) => [first, last] as const
  )
  const isIn = (character: string, [first, last]: readonly [string, string]): boolean => {
    step()
    return first <= character && character <= last
  }
  return character => ranges.some(range => isIn(character, range)) !== isNegated
}

/** Expands `a{b,c}` to `ab` and `ac`. */
function expandBraces(pattern: string): readonly string[] {
  if (pattern.length > MAX_PATTERN_CHARS)
    throw new NightshiftError('NS_E_USAGE', `a pattern of names has ${pattern.length} characters`, {
      remedy: `use at most ${MAX_PATTERN_CHARS}`
    })
  const done: string[] = []
  const open = [pattern]
  for (let one = open.pop(); one !== undefined; one = open.pop()) {
    // Expand the innermost braces first.
    const braces = /(?<!\\)\{([^{},]*,[^{}]*)\}/.exec(one)
    if (braces === null) done.push(one)
    else {
      const [all, choices = ''] = braces
      const [before, after] = [one.slice(0, braces.index), one.slice(braces.index + all.length)]
      open.push(...choices.split(',').map(choice => before + choice + after))
    }
    if (done.length + open.length > MAX_ALTERNATIVES)
      throw new NightshiftError(
        'NS_E_USAGE',
        `the braces in ${pattern} stand for more than ${MAX_ALTERNATIVES} names`,
        { remedy: 'use fewer of them, or * in their place' }
      )
  }
  return done
}
