import { NightshiftError } from '../model/errors.ts'

/** Patterns that the braces of one may stand for. */
const MOST_ALTERNATIVES = 100
/** Longest pattern, characters: no path is longer. */
const MOST_CHARS = 1024
/** Characters of all that the patterns of a test stand for: each takes two hundred bytes of memory. */
const MOST_ALL_CHARS = MOST_ALTERNATIVES * MOST_CHARS
/** Signs that are compared for a path, of many on average, and of one at most: nothing else runs meanwhile. */
const USUAL_STEPS = 50_000
const MOST_STEPS = 1_000_000

/** One character of a name, or any number of them. */
type Sign = 'any' | ((character: string) => boolean)
/** A part of a path, or any number of them. */
type Part = 'any' | { readonly signs: readonly Sign[]; readonly mayBeHidden: boolean }

/**
 * Makes a test for paths from patterns such as `logs/{a,b}/2026-*.gz`, with `*`, `**`, `?`, `[a-z]` and braces. A path
 * has to fit one of them.
 *
 * Libraries turn patterns into regular expressions, and for some of those one name takes years. Here the time grows
 * with the length of the patterns times that of the path, and is bounded: both may come from strangers.
 *
 * @param hidden whether `*` also stands for names that begin with a dot
 * @throws NS_E_USAGE when a pattern is too long, or its braces stand for more than 100; the test throws it when
 *   patterns take too long
 */
export function pathPattern(
  patterns: string | readonly string[],
  { hidden }: { readonly hidden: boolean }
): (path: string) => boolean {
  const all = [patterns].flat()
  let left = MOST_STEPS
  const tooSlow = (): NightshiftError =>
    new NightshiftError('NS_E_USAGE', `it takes too long to compare names with ${all.join(', ').slice(0, 200)}`, {
      remedy: 'use fewer patterns, or shorter ones'
    })
  const step = (): void => {
    if (--left < 0) throw tooSlow()
  }
  const plain = all.flatMap(withoutBraces)
  if (plain.reduce((sum, { length }) => sum + length, 0) > MOST_ALL_CHARS) throw tooSlow()
  const alternatives = plain.map(one => one.split('/').map(part => partOf(part, hidden, step)))
  const isPart = ({ signs, mayBeHidden }: Exclude<Part, 'any'>, name: readonly string[]): boolean =>
    (mayBeHidden || name[0] !== '.') &&
    fits(
      signs,
      name,
      (sign, character) => sign(character),
      () => true,
      step
    )
  return path => {
    left = Math.min(MOST_STEPS, left + USUAL_STEPS)
    const names = path.split('/').map(name => [...name])
    return alternatives.some(parts => fits(parts, names, isPart, name => hidden || name[0] !== '.', step))
  }
}

/**
 * Whether `values` are as `wanted` says. Only the last "any" ever has to take more than it did: whatever an earlier one
 * took, the rest would have to fit in fewer values.
 * @param mayTake what "any" stands for
 * @param step called for each comparison
 */
function fits<W, V>(
  wanted: readonly ('any' | W)[],
  values: readonly V[],
  isOne: (wanted: W, value: V) => boolean,
  mayTake: (value: V) => boolean,
  step: () => void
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
    } else if (next !== undefined && isOne(next, values[i] as V)) {
      at++
      i++
    } else if (afterAny >= 0 && mayTake(values[taken] as V)) {
      at = afterAny
      i = ++taken
    } else return false
  }
  return wanted.slice(at).every(rest => rest === 'any')
}

function partOf(part: string, hidden: boolean, step: () => void): Part {
  if (part === '**') return 'any'
  const signs: Sign[] = []
  for (const [token, escaped, set] of part.matchAll(/\\(.)|\[([!^]?\]?[^\]]*)\]|\*+|./gsu)) {
    if (token.startsWith('*')) signs.push('any')
    else if (token === '?') signs.push(() => true)
    else if (set !== undefined && set !== '') signs.push(setOf(set, step))
    else for (const wanted of escaped ?? token) signs.push(character => character === wanted)
  }
  return { signs, mayBeHidden: hidden || /^\\?\./.test(part) }
}

/** The characters of `a-z_`, or with `!` before them all others. Each range counts, as there may be hundreds. */
function setOf(text: string, step: () => void): Sign {
  const isOther = /^[!^]/.test(text)
  const ranges = [...text.slice(isOther ? 1 : 0).matchAll(/(.)-(.)|./gsu)].map(
    ([one, first = one, last = one]) => [first, last] as const
  )
  const isIn = (character: string, [first, last]: readonly [string, string]): boolean => {
    step()
    return first <= character && character <= last
  }
  return character => ranges.some(range => isIn(character, range)) !== isOther
}

/** The patterns that `a{b,c}` stands for: `ab` and `ac`. */
function withoutBraces(pattern: string): readonly string[] {
  if (pattern.length > MOST_CHARS)
    throw new NightshiftError('NS_E_USAGE', `a pattern of names has ${pattern.length} characters`, {
      remedy: `use at most ${MOST_CHARS}`
    })
  const done: string[] = []
  const open = [pattern]
  for (let one = open.pop(); one !== undefined; one = open.pop()) {
    // the innermost first, so that there are none within them
    const braces = /(?<!\\)\{([^{},]*,[^{}]*)\}/.exec(one)
    if (braces === null) done.push(one)
    else {
      const [all, choices = ''] = braces
      const [before, after] = [one.slice(0, braces.index), one.slice(braces.index + all.length)]
      open.push(...choices.split(',').map(choice => before + choice + after))
    }
    if (done.length + open.length > MOST_ALTERNATIVES)
      throw new NightshiftError(
        'NS_E_USAGE',
        `the braces in ${pattern} stand for more than ${MOST_ALTERNATIVES} names`,
        { remedy: 'use fewer of them, or * in their place' }
      )
  }
  return done
}
