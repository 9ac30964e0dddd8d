/** Characters serialized at a time. */
const PIECE_CHARS = 64 * 1024

/**
 * Incrementally serializes a JSON object whose last field is an array. A single string could exceed the length limit,
 * and would be held in memory per reader.
 * @param before the other fields, at least one
 */
export function* streamJsonList<T>(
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
