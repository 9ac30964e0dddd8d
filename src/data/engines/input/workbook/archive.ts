import { once } from 'node:events'
import { posix } from 'node:path'
import type { Readable } from 'node:stream'
import { StringDecoder } from 'node:string_decoder'
import { promisify } from 'node:util'
import { Parser } from 'saxen'
import yauzl from 'yauzl'
import { MAX_RECORD_BYTES } from '../records.ts'
import { readText } from '../text.ts'

// An xlsx file is a zip archive of XML parts, which refer to each other through relationships.

export type Attribute = (name: string) => string | undefined

/** Names come without their namespace prefix. */
export interface XmlHandler {
  readonly open: (name: string, attribute: Attribute) => void
  readonly close?: (name: string) => void
  readonly text?: (text: string) => void
}

export interface Relationship {
  readonly id: string
  /** the last word of its URL, such as `worksheet` */
  readonly type: string
  readonly part: string
}

/** Part names ignore case, and some writers use backslashes. */
const partKey = (name: string): string => posix.join('/', name.replaceAll('\\', '/')).toLowerCase()

export class Archive {
  readonly #zip: yauzl.ZipFile
  readonly #entries: ReadonlyMap<string, yauzl.Entry>

  private constructor(zip: yauzl.ZipFile, entries: ReadonlyMap<string, yauzl.Entry>) {
    this.#zip = zip
    this.#entries = entries
  }

  static async open(bytes: Buffer): Promise<Archive> {
    const fromBuffer = promisify<Buffer, yauzl.Options, yauzl.ZipFile>(yauzl.fromBuffer)
    // nothing is extracted, so the names need no checks
    const zip = await fromBuffer(bytes, { decodeStrings: false })
    const entries = new Map<string, yauzl.Entry>()
    zip.on('entry', (entry: yauzl.Entry) => entries.set(partKey(entry.fileNameRaw.toString()), entry))
    await once(zip, 'end')
    return new Archive(zip, entries)
  }

  get unpackedBytes(): number {
    return [...this.#entries.values()].reduce((sum, entry) => sum + entry.uncompressedSize, 0)
  }

  has(part: string): boolean {
    return this.#entries.has(partKey(part))
  }

  /** Parses a part, and pauses after each piece of it. */
  async *parse(part: string, handler: XmlHandler): AsyncIterable<void> {
    const entry = this.#entries.get(partKey(part))
    if (entry === undefined) throw new Error(`it lacks ${part}`)
    const stream = await promisify<yauzl.Entry, Readable>(this.#zip.openReadStream.bind(this.#zip))(entry)
    let bytesSinceTag = 0
    const parser = parserFor(handler, () => (bytesSinceTag = 0))
    const decoder = new StringDecoder()
    let rest = ''
    for await (const bytes of readText(stream, part)) {
      bytesSinceTag += bytes.length
      if (bytesSinceTag > MAX_RECORD_BYTES) throw new Error(`${part} has a text of more than ${MAX_RECORD_BYTES} bytes`)
      const text = decoder.write(bytes)
      // the parser may end a tag at a ">" inside an attribute if the closing quote is yet to come
      const lastTag = text.lastIndexOf('<')
      if (lastTag !== -1) parser.write(rest + text.slice(0, lastTag))
      rest = lastTag === -1 ? rest + text : text.slice(lastTag)
      yield
    }
    parser.write(rest).end()
    yield
  }

  async read(part: string, handler: XmlHandler): Promise<void> {
    for await (const _ of this.parse(part, handler)) continue
  }

  /** @param part empty for the archive itself */
  async relationshipsOf(part: string): Promise<readonly Relationship[]> {
    const directory = posix.dirname(part)
    const list = posix.join(directory, '_rels', `${posix.basename(part)}.rels`)
    const found: Relationship[] = []
    const open: XmlHandler['open'] = (name, attribute) => {
      if (name !== 'Relationship') return
      const target = (attribute('Target') ?? '').replaceAll('\\', '/')
      const type = posix.basename(attribute('Type') ?? '')
      found.push({ id: attribute('Id') ?? '', type, part: posix.resolve('/', directory, target) })
    }
    if (this.has(list)) await this.read(list, { open })
    return found
  }
}

const localName = (name: string): string => name.slice(name.indexOf(':') + 1)

function parserFor({ open, close, text }: XmlHandler, onTag: () => void): Parser {
  return new Parser()
    .on('openTag', (name, attributes) => {
      onTag()
      open(localName(name), wanted => {
        const all = attributes() || {}
        // only the id of a relationship has a namespace
        const key = wanted === 'id' ? Object.keys(all).find(each => each.endsWith(':id')) : wanted
        const value = key === undefined ? undefined : all[key]
        return value === undefined ? undefined : decodeEntities(value)
      })
    })
    .on('closeTag', name => close?.(localName(name)))
    .on('text', value => text?.(decodeEntities(withLineFeeds(value))))
    .on('cdata', value => text?.(withLineFeeds(value)))
    .on('error', error => {
      throw error
    })
}

/** XML reads every line ending as LF. */
const withLineFeeds = (text: string): string => (text.includes('\r') ? text.replaceAll(/\r\n?/g, '\n') : text)

const ENTITIES: Readonly<Record<string, string>> = { amp: '&', lt: '<', gt: '>', quot: '"', apos: "'" }

/** The parser's own decoder truncates characters beyond 16 bits. */
function decodeEntities(text: string): string {
  if (!text.includes('&')) return text
  return text.replaceAll(
    /&(amp|lt|gt|quot|apos|#\d+|#x[\da-fA-F]+);/g,
    (_, name: string) => ENTITIES[name] ?? String.fromCodePoint(Number(name.replace('#', '0')))
  )
}
