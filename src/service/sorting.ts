import { NightshiftError } from '../model/errors.ts'

/** Sort key accessors, by field name. */
export type Orderings<T> = Readonly<Record<string, (item: T) => string | number>>

type Comparison<T> = (a: T, b: T) => number

/**
 * Parses a sort expression such as `name`, `-createdAt` or `state, created_at desc`; undefined if empty.
 * @throws NS_E_USAGE for an unknown field
 */
export function orderingOf<T>(orderBy = '', orderings: Orderings<T>): Comparison<T> | undefined {
  const wanted = orderBy.split(',').filter(part => part.trim() !== '')
  if (wanted.length === 0) return undefined
  const comparisons = wanted.map(part => comparisonOf(part, orderings))
  return (a, b) => {
    for (const compare of comparisons) {
      const difference = compare(a, b)
      if (difference !== 0) return difference
    }
    return 0
  }
}

function comparisonOf<T>(part: string, orderings: Orderings<T>): Comparison<T> {
  const [, minus, name = '', direction] = /^\s*(-?)(\w+)(?:\s+(asc|desc))?\s*$/i.exec(part) ?? []
  const plain = (field: string): string => field.replaceAll('_', '').toLowerCase()
  const valueOf = Object.entries(orderings).find(([field]) => plain(field) === plain(name))?.[1]
  if (valueOf === undefined)
    throw new NightshiftError('NS_E_USAGE', `this list cannot be ordered by "${part.trim()}"`, {
      remedy: `name one of ${Object.keys(orderings).join(', ')}, optionally followed by "desc"`
    })
  const sign = minus === '-' || direction?.toLowerCase() === 'desc' ? -1 : 1
  return (a, b) => {
    const [first, second] = [valueOf(a), valueOf(b)]
    return first === second ? 0 : first < second ? -sign : sign
  }
}
