import { chomp, quotedField } from './records.ts'

/** The values of one table record, in linear time. */
export function splitFields(record: string, delimiter: string): string[] {
  const text = chomp(record)
  if (!text.includes('"')) return text.split(delimiter)
  const fields: string[] = []
  for (let at = 0; at <= text.length;) {
    const field = text[at] === '"' ? quotedField(text, at, delimiter.charCodeAt(0)) : undefined
    if (field !== undefined && 'end' in field) {
      const content = text.slice(at + 1, field.closing)
      fields.push(field.kind === 'quoted' ? content.replaceAll('""', '"') : content)
      at = field.end + 1
    } else {
      const next = text.indexOf(delimiter, at) + 1 || text.length + 1
      fields.push(text.slice(at, next - 1))
      at = next
    }
  }
  return fields
}

/** A record without its line ending. */
export function joinFields(fields: readonly string[], delimiter: string): string {
  const needsQuotes = (field: string): boolean =>
    field.includes(delimiter) || /["\r\n]/.test(field) || (fields.length === 1 && field.trim() === '')
  return fields.map(field => (needsQuotes(field) ? `"${field.replaceAll('"', '""')}"` : field)).join(delimiter)
}

const fold = (name: string): string => name.trim().normalize().toLowerCase()

/** The index of the exact name, else of the only one that differs in case or surrounding space, else -1. */
export function findColumn(names: readonly string[], wanted: string): number {
  if (names.includes(wanted)) return names.indexOf(wanted)
  const folded = names.map(fold)
  const index = folded.indexOf(fold(wanted))
  return index === folded.lastIndexOf(fold(wanted)) ? index : -1
}

/** The columns of several tables, united by name in order of first appearance. */
export class ColumnUnion {
  readonly names: string[] = []
  readonly #exact = new Map<string, number[]>()
  readonly #folded = new Map<string, number[]>()

  /** Adds a header, and returns the position of each of its columns. Repeated names are matched in order. */
  add(names: readonly string[]): readonly number[] {
    const taken = new Set<number>()
    const take = (candidates: readonly number[] = []): number | undefined => {
      const position = candidates.find(candidate => !taken.has(candidate))
      if (position !== undefined) taken.add(position)
      return position
    }
    const exact = names.map(name => take(this.#exact.get(name)))
    const known = names.map((name, i) => exact[i] ?? take(this.#folded.get(fold(name))))
    return names.map((name, i) => known[i] ?? this.#append(name))
  }

  /** Moves the fields of a row to the positions that `add` returned. */
  arrange(fields: readonly string[], positions: readonly number[]): string[] {
    const row = this.names.map(() => '')
    for (const [i, position] of positions.entries()) row[position] = fields[i] ?? ''
    return row
  }

  isInOrder(positions: readonly number[]): boolean {
    return positions.length === this.names.length && positions.every((position, i) => position === i)
  }

  #append(name: string): number {
    const position = this.names.push(name) - 1
    if (this.#exact.get(name)?.push(position) === undefined) this.#exact.set(name, [position])
    if (this.#folded.get(fold(name))?.push(position) === undefined) this.#folded.set(fold(name), [position])
    return position
  }
}
