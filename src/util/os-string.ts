import { isUtf8 } from 'node:buffer'

// File names and arguments are bytes. As in Python's "surrogateescape", a byte that is not part of valid UTF-8 is kept
// in a string as the lone surrogate U+DC00 + byte, which survives JSON.

const ESCAPED_BYTE = /([\udc80-\udcff])/u
const ESCAPE_BASE = 0xdc00

export function decodeOsString(bytes: Buffer): string {
  if (isUtf8(bytes)) return bytes.toString()
  let text = ''
  for (let at = 0; at < bytes.length;) {
    const length = [1, 2, 3, 4].find(count => isUtf8(bytes.subarray(at, at + count)))
    text +=
      length === undefined
        ? String.fromCharCode(ESCAPE_BASE + bytes.readUInt8(at))
        : bytes.toString('utf8', at, at + length)
    at += length ?? 1
  }
  return text
}

export function encodeOsString(text: string): Buffer {
  if (!ESCAPED_BYTE.test(text)) return Buffer.from(text)
  const parts = text.split(ESCAPED_BYTE)
  return Buffer.concat(
    parts.map((part, i) => Buffer.from(i % 2 === 0 ? Buffer.from(part) : [part.charCodeAt(0) - ESCAPE_BASE]))
  )
}

/** A path in the form that `node:fs` needs. */
export function osPath(path: string): string | Buffer {
  return ESCAPED_BYTE.test(path) ? encodeOsString(path) : path
}
