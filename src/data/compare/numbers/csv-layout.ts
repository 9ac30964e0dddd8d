const MAX_SAMPLED_LINES = 50

export interface CsvLayout {
  readonly delimiter: string
  /** empty if the file has no header */
  readonly names: readonly string[]
}

/** The delimiter is the one that gives most lines the same number of fields. */
export function csvLayout(name: string, head: string): CsvLayout {
  const all = head.replace(/^\ufeff/, '').split(/\r?\n/)
  const lines = all.filter(line => line !== '' && !line.startsWith('#')).slice(0, MAX_SAMPLED_LINES)
  const preferred = /\.tsv$/i.test(name) ? '\t' : ','
  const candidates = [preferred, '\t', ';', ',', '|'].map(delimiter => {
    const rows = lines.map(line => fieldsOf(line, delimiter))
    const frequency = (fields: number): number => (fields > 1 ? rows.filter(row => row.length === fields).length : 0)
    const [header = []] = rows.toSorted((a, b) => frequency(b.length) - frequency(a.length))
    // a tab is no part of a cell, whereas a cell may hold a list with commas
    const weight = delimiter === '\t' ? Number.MAX_SAFE_INTEGER : header.length
    return { delimiter, header, lines: frequency(header.length), weight: header.length > 1 ? weight : 0 }
  })
  const [best] = candidates.toSorted((a, b) => b.lines - a.lines || b.weight - a.weight)
  const { delimiter = preferred, header = [] } = best ?? {}
  const isData = header.some(field => /^[-+]?\d*\.\d+(e[-+]?\d+)?$/i.test(field))
  return { delimiter, names: isData ? [] : header }
}

function fieldsOf(line: string, delimiter: string): readonly string[] {
  const fields = ['']
  // tab-separated files do not quote, so a cell may hold a single quotation mark
  for (const [i, part] of (delimiter === '\t' ? [line] : line.split('"')).entries()) {
    const [first = '', ...rest] = i % 2 === 0 ? part.split(delimiter) : [part]
    fields.push(`${fields.pop() ?? ''}${first}`, ...rest)
  }
  return fields.map(field => field.trim().replaceAll(/^"|"$/g, ''))
}
