import { NightshiftError } from '../../model/errors.ts'

/** What a list can be ordered by: a value of its items for each field. */
export type Orderings<T> = Readonly<Record<string, (item: T) => string | number>>

type Comparison<T> = (a: T, b: T) => number

/**
 * The order that a client asks for, such as `name`, `-createdAt` or `state, created_at desc`; undefined when it asks
 * for none.
 * @throws NS_E_USAGE for a field that the list cannot be ordered by
 */
export function orderingOf<T>(wish = '', orderings: Orderings<T>): Comparison<T> | undefined {
  const wanted = wish.split(',').filter(part => part.trim() !== '')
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
  const [, minus, name = '', way] = /^\s*(-?)(\w+)(?:\s+(asc|desc))?\s*$/i.exec(part) ?? []
  const plain = (field: string): string => field.replaceAll('_', '').toLowerCase()
  const valueOf = Object.entries(orderings).find(([field]) => plain(field) === plain(name))?.[1]
  if (valueOf === undefined)
    throw new NightshiftError('NS_E_USAGE', `this list cannot be ordered by "${part.trim()}"`, {
      remedy: `name one of ${Object.keys(orderings).join(', ')}, with "desc" behind it for the largest first`
    })
  const sign = minus === '-' || way?.toLowerCase() === 'desc' ? -1 : 1
  return (a, b) => {
    const [first, second] = [valueOf(a), valueOf(b)]
    return first === second ? 0 : first < second ? -sign : sign
  }
}
