import { IncomingMessage } from 'node:http'
import { Socket } from 'node:net'
import type { FastifyInstance, FastifyRequest } from 'fastify'
import { NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { ByteQueue } from '../util/byte-queue.ts'
import { decodeText } from '../util/decode-text.ts'
import { MAX_JSON_DEPTH, MAX_JSON_KEY_LENGTH } from '../util/json-memory.ts'
import { endOfString } from '../util/json.ts'
import { timeSliceReads } from './read-scheduler.ts'

/** Small buffered body fragments are coalesced up to this size. */
const JOINED_BYTES = 4096

/**
 * A request that coalesces its unread body. A client can send single bytes, and each buffered fragment has 300 bytes
 * of overhead.
 */
export class CoalescingRequest extends IncomingMessage {
  #joined = Buffer.alloc(0)
  #used = 0

  override push(piece: Uint8Array | null): boolean {
    const mayWait = piece !== null && piece.length < JOINED_BYTES && this.readableLength > 0
    if (!mayWait || this.#used + piece.length > JOINED_BYTES) this.#flush()
    if (!mayWait) return super.push(piece)
    if (this.#used === 0) this.#joined = Buffer.alloc(JOINED_BYTES)
    this.#joined.set(piece, this.#used)
    this.#used += piece.length
    return this.readableLength < this.readableHighWaterMark
  }

  override read(size?: number): unknown {
    this.#flush()
    return super.read(size)
  }

  #flush(): void {
    if (this.#used === 0) return
    const bytes = this.#joined.subarray(0, this.#used)
    this.#used = 0
    super.push(bytes)
  }
}

/**
 * Replaces Fastify's body parsers, which buffer one-byte fragments individually and do not limit the number of arrays
 * and objects. Parsed, those take 40 times their size.
 */
export function addBodyParsers(server: FastifyInstance): void {
  const parse = server.getDefaultJsonParser('error', 'error')
  server.addContentTypeParser('text/plain', textOf)
  server.addContentTypeParser('application/json', async (request: FastifyRequest, payload: IncomingMessage) => {
    const text = await textOf(request, payload)
    const names = checkJsonLimits(text)
    const body = await new Promise((resolve, reject) => {
      void parse(request, text, (error, parsed) => (error === null ? resolve(parsed) : reject(error)))
    })
    if (countKeys(body) === names) return body
    // V8 allocates for every occurrence of a key but `memoryOf` counts one, so megabytes would escape the quota.
    throw new NightshiftError('NS_E_USAGE', 'the request body has a duplicate key', { remedy: 'send each field once' })
  })
}

function countKeys(value: unknown): number {
  if (typeof value !== 'object' || value === null) return 0
  const parts = Object.values(value)
  return parts.reduce<number>((sum, part) => sum + countKeys(part), Array.isArray(value) ? 0 : parts.length)
}

async function textOf({ headers, routeOptions }: FastifyRequest, payload: IncomingMessage): Promise<string> {
  const maxBytes = routeOptions.bodyLimit
  const body = new ByteQueue()
  await new Promise<void>((resolve, reject) => {
    const take = (piece: Uint8Array): void => {
      body.append(piece)
      if (body.length > maxBytes) refuse()
    }
    // Discard the rest of the body, so that the client still receives the error.
    const refuse = (): void => {
      payload.off('data', take).resume()
      if (payload.socket instanceof Socket) timeSliceReads(payload.socket)
      reject(new NightshiftError('NS_E_TOO_LARGE', 'the request body is too large'))
    }
    payload.once('end', resolve)
    payload.once('error', () => reject(new NightshiftError('NS_E_ABORTED', 'the request was aborted')))
    if (Number(headers['content-length'] ?? 0) > maxBytes) refuse()
    else payload.on('data', take)
  })
  return decodeText(body.takeAll(), 'the request body', 'NS_E_USAGE')
}

const [QUOTE, COMMA, COLON, OPENING, CLOSING] = [0x22, 0x2c, 0x3a, 0x7b, 0x7d]
/** The bit that distinguishes `{}` from `[]` in ASCII. */
const BRACE_BIT = 0x20

/**
 * Rejects JSON that is too complex to parse and validate quickly.
 * @returns the number of keys in the text, including duplicates
 */
function checkJsonLimits(json: string): number {
  let [values, levels, textLength, allNames] = [1, 0, 0, 0]
  /** key count of the open object at each depth */
  const names: number[] = []
  for (let at = 0; at < json.length; at++) {
    const char = json.charCodeAt(at)
    if (char === COLON && textLength > MAX_JSON_KEY_LENGTH)
      throw new NightshiftError('NS_E_TOO_LARGE', 'the request body has a key that is too long', {
        remedy: `use keys of at most ${MAX_JSON_KEY_LENGTH} characters`
      })
    if (char === QUOTE) {
      textLength = endOfString(json, at) - at - 2
      at += textLength + 1
    } else if (char === COLON) {
      allNames++
      if ((names[levels] = (names[levels] ?? 0) + 1) > LIMITS.bodyObjectKeys)
        throw new NightshiftError('NS_E_TOO_LARGE', 'the request body has an object with too many keys', {
          remedy: `send at most ${LIMITS.bodyObjectKeys} in one object, and long tables as a file`
        })
    } else if (char === COMMA) values++
    else if ((char | BRACE_BIT) === CLOSING) levels--
    else if ((char | BRACE_BIT) === OPENING) {
      values++
      names[++levels] = 0
    }
    // Invalid JSON; the parser stops here too.
    if (levels < 0) break
    if (values <= LIMITS.bodyValues && levels <= MAX_JSON_DEPTH) continue
    throw new NightshiftError('NS_E_TOO_LARGE', 'the request body has too many values, or too many levels', {
      remedy: `send at most ${LIMITS.bodyValues} values, on ${MAX_JSON_DEPTH} levels`
    })
  }
  return allNames
}
