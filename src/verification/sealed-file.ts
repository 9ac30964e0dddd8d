import type { Static, TSchema } from '@sinclair/typebox'
import type { TypeCheck } from '@sinclair/typebox/compiler'
import { Buffer } from '#buffer'
import { sha256Hex } from '#crypto'
import type { Signer } from '../model/services.ts'
import { sha256Parts } from '../model/sha256.ts'
import { signDocument } from '../protocol/signed-document.ts'

/** Whose receipt it is. */
type SealKind = 'job' | 'worker'

export const MAX_SEALED_LINE_CHARS = 16 * 1024 * 1024

const LINE_DOMAIN = 'nightshift/sealed-line/1\0'
const CHECK = /^(\{.*),"check":"([0-9a-f]{16})"\}$/s
const SIGNATURE = /^"signature":"([0-9a-f]{128})",$/

/**
 * The beginning of a sealed file. Such a file is JSON with one part on each line,
 * so that it can be written and read in constant memory. The signature of the
 * statement covers the whole file, because the statement contains the hash of the
 * recipe and the Merkle root over the hashes of the lines.
 *
 *     {"receipt":"job/1",
 *     "statement":{…},
 *     "signature":"…",
 *     "recipe":{…},
 *     "lines":[
 *     {…,"check":"…"},
 *     {…,"check":"…"}
 *     ]}
 *
 * `check` is the beginning of the line's own hash. It shows which line was changed.
 */
export function sealHead(kind: SealKind, statement: string, recipe: string, signer: Signer): string {
  const signature = signDocument(`${kind}-receipt`, statement, signer)
  return `${sealStart(kind)}\n"statement":${statement},\n"signature":"${signature}",\n"recipe":${recipe},\n"lines":[\n`
}

export function sealStart(kind: SealKind): string {
  return `{"receipt":"${kind}/1",`
}

export const SEAL_END = ']}\n'

/** The rest of a sealed file after its head. */
export async function* sealBody(lines: AsyncIterable<Pick<SealedLine, 'text'>> | Iterable<Pick<SealedLine, 'text'>>) {
  let before = ''
  for await (const { text } of lines) {
    yield before + text
    before = ',\n'
  }
  yield before === '' ? SEAL_END : `\n${SEAL_END}`
}

export interface SealedLine {
  /** without the comma and the line end */
  readonly text: string
  /** of the Merkle tree, 32 bytes */
  readonly leaf: Uint8Array
}

/** @param value an object with at least one field, and none called `check` */
export function sealLine(value: object): SealedLine {
  const body = JSON.stringify(value).slice(0, -1)
  const leaf = hashOf(body)
  return { text: `${body},"check":"${Buffer.from(leaf).toString('hex', 0, 8)}"}`, leaf }
}

/** Hex hash of a recipe's text. */
export function textHash(text: string): string {
  return sha256Hex(text)
}

/** Parses a line; `changed` means a checksum mismatch. Undefined if it has no checksum. */
export function openLine(text: string): (SealedLine & { readonly changed: boolean }) | undefined {
  const [, body, check] = CHECK.exec(text) ?? []
  if (body === undefined) return undefined
  const leaf = hashOf(body)
  return { text, leaf, changed: Buffer.from(leaf).toString('hex', 0, 8) !== check }
}

/** One line of a sealed file. `broken` says why the file cannot be read further. */
export type SealedPart =
  | { readonly kind: 'begin'; readonly of: SealKind }
  | { readonly kind: 'statement' | 'signature' | 'recipe' | 'line'; readonly text: string }
  | { readonly kind: 'frame' | 'end' }
  | { readonly kind: 'broken'; readonly what: string }

type Expected = 'begin' | 'statement' | 'signature' | 'recipe' | 'lines' | 'line or end' | 'line' | 'end' | 'nothing'

export class SealedFileReader {
  #next: Expected = 'begin'

  /** True once the whole file was read. */
  get complete(): boolean {
    return this.#next === 'nothing'
  }

  read(line: string): SealedPart {
    switch (this.#next) {
      case 'begin': {
        const [, kind] = /^\{"receipt":"(job|worker)\/1",$/.exec(line) ?? []
        return kind === undefined
          ? broken('it does not begin as a receipt of this version does')
          : this.#go('statement', { kind: 'begin', of: kind as SealKind })
      }
      case 'statement':
        return this.#field('statement', 'signature', line)
      case 'signature': {
        const [, text] = SIGNATURE.exec(line) ?? []
        return text === undefined
          ? broken('the signature is malformed')
          : this.#go('recipe', { kind: 'signature', text })
      }
      case 'recipe':
        return this.#field('recipe', 'lines', line)
      case 'lines':
        return line === '"lines":['
          ? this.#go('line or end', { kind: 'frame' })
          : broken('its lines do not begin where they should')
      case 'line or end':
        return line === ']}' ? this.#go('nothing', { kind: 'end' }) : this.#line(line)
      case 'line':
        return this.#line(line)
      case 'end':
        return line === ']}' ? this.#go('nothing', { kind: 'end' }) : broken('it does not end where its lines end')
      case 'nothing':
        return broken('something follows its end')
    }
  }

  #line(line: string): SealedPart {
    const more = line.endsWith(',')
    return this.#go(more ? 'line' : 'end', { kind: 'line', text: more ? line.slice(0, -1) : line })
  }

  #field(name: 'statement' | 'recipe', next: 'signature' | 'lines', line: string): SealedPart {
    const begin = `"${name}":`
    if (!line.startsWith(begin) || !line.endsWith(',')) return broken(`the ${name} is not where it should be`)
    return this.#go(next, { kind: name, text: line.slice(begin.length, -1) })
  }

  #go<T extends SealedPart>(next: Expected, part: T): T {
    this.#next = next
    return part
  }
}

function broken(what: string): SealedPart {
  return { kind: 'broken', what }
}

function hashOf(body: string): Uint8Array {
  return sha256Parts(LINE_DOMAIN + body)
}

/** Parses and validates JSON. Returns an error message on failure. */
export function parsed<T extends TSchema>(schema: TypeCheck<T>, text: string): Static<T> | string {
  let value: unknown
  try {
    value = JSON.parse(text)
  } catch {
    return 'its text is not JSON'
  }
  if (schema.Check(value)) return value
  const error = schema.Errors(value).First()
  return `${error?.path.slice(1).replaceAll('/', '.') ?? 'it'}: ${error?.message ?? 'malformed'}`
}

/** Further problems are only counted. */
const MAX_LISTED_PROBLEMS = 100

interface Problem {
  /** part of the file: `chunk 7`, `output 3`, `statement`, … */
  readonly where: string
  readonly what: string
}

export class Problems {
  readonly named: Problem[] = []
  count = 0

  add(where: string, what: string): void {
    if (this.count++ < MAX_LISTED_PROBLEMS) this.named.push({ where, what })
  }

  /** Adds a problem unless two values are the same. */
  same(where: string, what: string, found: unknown, stated: unknown): void {
    if (found !== stated) this.add(where, `${what} is ${String(found)}, the statement says ${String(stated)}`)
  }
}
