import { type Both, type FilePair, Mismatch } from '../pair.ts'
import { expect } from '../region.ts'
import type { Part } from './images.ts'

/** Text is delivered unverified, so a worker must not hide much in it. */
const MAX_DIFFERING_TEXT_BYTES = 16 * 1024
const MAX_TEXTS = 10_000

/** Yields the descriptions of an outline, and adds the sizes of its texts to `texts` by their hashes. */
function* descriptionsOf(outline: Iterable<Part>, texts: Map<string, number>): Generator<string> {
  for (const part of outline) {
    if (typeof part === 'string') yield part
    else {
      // a repeated text counts again
      let key = part.digest()
      if (texts.has(key)) key += texts.size
      expect(texts.set(key, part.size).size <= MAX_TEXTS, 'it has too many texts')
    }
  }
}

export function requireSameOutline({ skip }: FilePair, [first, second]: Both<Iterable<Part>>): void {
  const [texts, otherTexts] = [new Map<string, number>(), new Map<string, number>()]
  const others = descriptionsOf(second, otherTexts)
  const requireNext = (expected: string | undefined): void => {
    const next = others.next()
    const value = next.done === true ? undefined : next.value
    if (value !== expected) throw new Mismatch('container', expected, value)
  }
  for (const part of descriptionsOf(first, texts)) requireNext(part)
  requireNext(undefined)
  const bytesOnlyIn = (one: typeof texts, other: typeof texts): number =>
    [...one].reduce((sum, [key, size]) => sum + (other.has(key) ? 0 : size), 0)
  const [expected, actual] = [bytesOnlyIn(texts, otherTexts), bytesOnlyIn(otherTexts, texts)]
  if (Math.max(expected, actual) > MAX_DIFFERING_TEXT_BYTES)
    throw new Mismatch('text beside the picture', `${expected} bytes`, `${actual} other bytes`, 'uncertain')
  if (expected + actual > 0) skip('its dates and comments')
}
