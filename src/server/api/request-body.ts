import { IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { NightshiftError } from '../../model/errors.ts'
import { ByteQueue } from '../../util/byte-queue.ts'
import { decodeText } from '../../util/decode-text.ts'
import { MOST_LEVELS, MOST_NAME_LENGTH } from '../../util/json-memory.ts'
import { readInTurns } from './read-turns.ts'

/** Shorter pieces of a body are joined while they wait to be read, up to this size. */
const JOINED_BYTES = 4096

/**
 * A request as the server keeps it until somebody reads its body. A client can send single bytes, and each piece that
 * waits takes 300 bytes more.
 */
export class JoiningRequest extends IncomingMessage {
  #joined = Buffer.alloc(0)
  #used = 0

  override push(piece: Uint8Array | null): boolean {
    const mayWait = piece !== null && piece.length < JOINED_BYTES && this.readableLength > 0
    if (!mayWait || this.#used + piece.length > JOINED_BYTES) this.#handOn()
    if (!mayWait) return super.push(piece)
    if (this.#used === 0) this.#joined = Buffer.alloc(JOINED_BYTES)
    this.#joined.set(piece, this.#used)
    this.#used += piece.length
    return this.readableLength < this.readableHighWaterMark
  }

  override read(size?: number): unknown {
    this.#handOn()
    return super.read(size)
  }

  #handOn(): void {
    if (this.#used === 0) return
    const bytes = this.#joined.subarray(0, this.#used)
    this.#used = 0
    super.push(bytes)
  }
}

/** Most values in a JSON body. */
const BODY_VALUES = 500_000
/** Most names in one object of it. Objects are copied many times, and one of 500,000 would take seconds. */
const OBJECT_NAMES = 20_000

/**
 * Reads bodies in place of the framework, which would keep single bytes as they come, and would parse lists and objects
 * without end: those take 40 times their size.
 */
export function readBodies(server: FastifyInstance): void {
  const parse = server.getDefaultJsonParser('error', 'error')
  server.addContentTypeParser('text/plain', textOf)
  server.addContentTypeParser('application/json', async (request: FastifyRequest, payload: IncomingMessage) => {
    const text = await textOf(request, payload)
    const names = requireFewValues(text)
    const body = await new Promise((resolve, reject) => {
      void parse(request, text, (error, parsed) => (error === null ? resolve(parsed) : reject(error)))
    })
    if (namesIn(body) === names) return body
    // V8 makes room for each time that a name is written, and `memoryOf` sees it once: megabytes would count as nothing
    throw new NightshiftError('NS_E_USAGE', 'the request body has a name twice in one object', {
      remedy: 'send each field once'
    })
  })
}

/** Of all objects in parsed JSON. */
function namesIn(value: unknown): number {
  if (typeof value !== 'object' || value === null) return 0
  const parts = Object.values(value)
  return parts.reduce<number>((sum, part) => sum + namesIn(part), Array.isArray(value) ? 0 : parts.length)
}

async function textOf({ headers, routeOptions }: FastifyRequest, payload: IncomingMessage): Promise<string> {
  const most = routeOptions.bodyLimit
  const body = new ByteQueue()
  await new Promise<void>((resolve, reject) => {
    const take = (piece: Uint8Array): void => {
      body.append(piece)
      if (body.length > most) refuse()
    }
    // the client is still told why: the rest of what it sends is dropped
    const refuse = (): void => {
      payload.off('data', take).resume()
      if (payload.socket instanceof Socket) readInTurns(payload.socket)
      reject(new NightshiftError('NS_E_TOO_LARGE', 'the request body is too large'))
    }
    payload.once('end', resolve)
    payload.once('error', () => reject(new NightshiftError('NS_E_ABORTED', 'the request was cut off')))
    if (Number(headers['content-length'] ?? 0) > most) refuse()
    else payload.on('data', take)
  })
  return decodeText(body.takeAll(), 'the request body', 'NS_E_USAGE')
}

const [QUOTE, COMMA, COLON, BACKSLASH, OPENING, CLOSING] = [0x22, 0x2c, 0x3a, 0x5c, 0x7b, 0x7d]
/** Brackets of lists are those of objects without this bit. */
const OF_OBJECTS = 0x20

/**
 * Refuses JSON with more in it than can be read and checked in a moment.
 * @returns how many names are written in it
 */
function requireFewValues(json: string): number {
  let [values, levels, textLength, allNames] = [1, 0, 0, 0]
  /** of the open object on each level */
  const names: number[] = []
  for (let at = 0; at < json.length; at++) {
    const char = json.charCodeAt(at)
    if (char === COLON && textLength > MOST_NAME_LENGTH)
      throw new NightshiftError('NS_E_TOO_LARGE', 'the request body has a name that is too long', {
        remedy: `send names of at most ${MOST_NAME_LENGTH} characters`
      })
    if (char === QUOTE) {
      textLength = endOfText(json, at) - at - 1
      at += textLength + 1
    } else if (char === COLON) {
      allNames++
      if ((names[levels] = (names[levels] ?? 0) + 1) > OBJECT_NAMES)
        throw new NightshiftError('NS_E_TOO_LARGE', 'the request body has an object with too many names', {
          remedy: `send at most ${OBJECT_NAMES} in one object, and long tables as a file`
        })
    } else if (char === COMMA) values++
    else if ((char | OF_OBJECTS) === CLOSING) levels--
    else if ((char | OF_OBJECTS) === OPENING) {
      values++
      names[++levels] = 0
    }
    // what goes on after the end is no JSON, and the parser stops there
    if (levels < 0) break
    if (values <= BODY_VALUES && levels <= MOST_LEVELS) continue
    throw new NightshiftError('NS_E_TOO_LARGE', 'the request body has too many values, or too many levels', {
      remedy: `send at most ${BODY_VALUES} values, on ${MOST_LEVELS} levels`
    })
  }
  return allNames
}

/** Where the text ends that begins with the quote at `start`. */
function endOfText(json: string, start: number): number {
  for (let end = json.indexOf('"', start + 1); end !== -1; end = json.indexOf('"', end + 1)) {
    let before = end
    while (json.charCodeAt(before - 1) === BACKSLASH) before--
    if ((end - before) % 2 === 0) return end
  }
  return json.length
}
