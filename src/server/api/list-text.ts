/** Text that is made at a time, characters. */
const PIECE_CHARS = 64 * 1024

/**
 * Writes a JSON object that ends with a list, piece by piece: as one text it could be too long, and it would be in
 * memory for each of its readers.
 * @param before its other fields, at least one
 */
export function* listText<T>(
  before: object,
  name: string,
  items: Iterable<T>,
  textOf: (item: T) => string
): Generator<string> {
  let text = `${JSON.stringify(before).slice(0, -1)},"${name}":[`
  let comma = ''
  for (const item of items) {
    text += comma + textOf(item)
    comma = ','
    if (text.length < PIECE_CHARS) continue
    yield text
    text = ''
  }
  yield `${text}]}`
}
