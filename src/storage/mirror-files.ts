import { createHash, hash as digest } from 'node:crypto'
import { open, readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Write } from '../model/services.ts'
import { textLines } from '../fs/text-lines.ts'

/** A point in a store's history: a batch number and the chain hash up to it. */
export interface Position {
  readonly n: number
  readonly hash: string
}

export const CHAIN_START = '0'.repeat(64)

export const START: Position = { n: 0, hash: CHAIN_START }

/** `writes` is parsed lazily. */
interface MirroredBatch {
  readonly position: Position
  readonly writes: readonly Write[]
}

const NAME = /^(snapshot|batches)-(\d{15})\.ndjson$/

export interface MirrorFile {
  readonly kind: 'snapshot' | 'batches'
  readonly n: number
  readonly path: string
}

/** Reads the batches after a position, across files. Throws NS_E_DATA_CORRUPT. */
export async function* batchesAfter(dir: string, position: Position): AsyncGenerator<MirroredBatch> {
  const files = (await listMirrorFiles(dir)).filter(({ kind }) => kind === 'batches')
  const first = files.filter(({ n }) => n <= position.n).at(-1)
  if (first === undefined) throw corruptMirror(dir, `there is nothing that follows batch ${position.n}`)
  let at = await firstPositionOf(first)
  for (const file of files.filter(({ n }) => n >= first.n)) {
    const start = await firstPositionOf(file)
    if (start.n !== at.n || start.hash !== at.hash)
      throw corruptMirror(file.path, 'it does not follow the file before it')
    for await (const { batch } of batchesIn(file.path, at, { tornEnd: file === files.at(-1) })) {
      at = batch.position
      if (at.n > position.n) yield batch
      else if (at.n === position.n && at.hash !== position.hash)
        throw corruptMirror(file.path, `its batch ${at.n} has a different hash`)
    }
  }
}

interface SnapshotSignature {
  readonly peer: string
  readonly bytes: Uint8Array
  readonly signature: Uint8Array
}

export interface Snapshot {
  readonly position: Position
  /** undefined without a signature */
  readonly signed?: SnapshotSignature
  readonly entries: AsyncIterable<readonly [string, string]>
}

/** Yields intact snapshots, newest first. Each is fully verified before it is yielded. */
export async function* intactSnapshots(dir: string, onDamage: (message: string) => void): AsyncGenerator<Snapshot> {
  for (const file of (await listMirrorFiles(dir)).filter(({ kind }) => kind === 'snapshot').reverse()) {
    try {
      let position: Position | undefined
      let last: SnapshotLine = {}
      for await (const line of linesOf(file.path)) {
        position ??= line.snapshotAt === undefined ? undefined : { n: line.snapshotAt, hash: line.chain ?? '' }
        last = line
      }
      if (position === undefined) throw corruptMirror(file.path, 'it is empty')
      const { peer, signature, covered } = last
      const signed =
        peer === undefined || signature === undefined || covered === undefined
          ? {}
          : { signed: { peer, bytes: signedBytes(covered), signature: Buffer.from(signature, 'hex') } }
      yield { position, entries: entriesIn(file.path), ...signed }
    } catch (error) {
      onDamage(errorMessage(error))
    }
  }
}

/**
 * Reconstructs the entries under `prefix` from the newest intact snapshot and the batches after it, without the
 * database.
 * @throws NS_E_DATA_CORRUPT if no snapshot is usable
 */
export async function mirroredValues(dir: string, prefix: string): Promise<ReadonlyMap<string, string>> {
  let why = 'it holds no snapshot'
  for await (const { position, entries } of intactSnapshots(dir, message => {
    why = message
  })) {
    try {
      const values = new Map<string, string>()
      for await (const [key, value] of entries) if (key.startsWith(prefix)) values.set(key, value)
      for await (const { writes } of batchesAfter(dir, position)) {
        for (const { key, value } of writes) {
          if (!key.startsWith(prefix)) continue
          if (value === undefined) values.delete(key)
          else values.set(key, value)
        }
      }
      return new Map([...values].sort(([a], [b]) => (a < b ? -1 : 1)))
    } catch (error) {
      why = errorMessage(error)
    }
  }
  throw corruptMirror(dir, why)
}

/**
 * Verifies a whole mirror. Returns its last position, the snapshot count and any corruption found.
 * @param isValid verifies that the mirror's node signed a snapshot; default: signatures are not checked
 */
export async function checkMirror(
  dir: string,
  isValid?: (signed: SnapshotSignature) => boolean
): Promise<{ readonly position: Position; readonly snapshots: number; readonly damages: readonly string[] }> {
  const damages: string[] = []
  let snapshots = 0
  for await (const { position, signed } of intactSnapshots(dir, message => damages.push(message))) {
    snapshots++
    if (isValid === undefined) continue
    if (signed === undefined) damages.push(`the snapshot of batch ${position.n} is not signed`)
    else if (!isValid(signed)) damages.push(`the snapshot of batch ${position.n} is not signed by this node`)
  }
  let position = START
  const first = (await listMirrorFiles(dir)).find(({ kind }) => kind === 'batches')
  try {
    if (first !== undefined) {
      position = await firstPositionOf(first)
      for await (const batch of batchesAfter(dir, position)) position = batch.position
    }
  } catch (error) {
    damages.push(errorMessage(error))
  }
  return { position, snapshots, damages }
}

async function* entriesIn(path: string): AsyncGenerator<readonly [string, string]> {
  for await (const { k, v } of linesOf(path)) if (k !== undefined && v !== undefined) yield [k, v]
}

interface SnapshotLine {
  readonly snapshotAt?: number
  readonly chain?: string
  readonly k?: string
  readonly v?: string
  readonly end?: number
  readonly peer?: string
  readonly signature?: string
  /** the hash of all lines before this one */
  readonly covered?: string
}

/** The bytes a node signs for a snapshot: a tag, and the hash of all its lines but the last. */
export function signedBytes(hash: string): Uint8Array {
  return Buffer.concat([Buffer.from('nightshift/snapshot/1\0'), Buffer.from(hash, 'hex')])
}

/** Reads a snapshot's lines. Throws NS_E_DATA_CORRUPT on a hash mismatch or truncation. */
async function* linesOf(path: string): AsyncGenerator<SnapshotLine> {
  let hash: string = CHAIN_START
  let count = -1
  let ended = false
  for await (const text of textLines(path)) {
    const next = verifyChainedLine(hash, text)
    if (next === undefined || ended) throw corruptMirror(path, `line ${count + 2} fails its checksum`)
    const line = { ...(JSON.parse(text) as SnapshotLine), covered: hash }
    hash = next
    if (line.end !== undefined) {
      if (line.end !== count) throw corruptMirror(path, `it holds ${count} entries, not ${line.end}`)
      ended = true
    } else count++
    yield line
  }
  if (!ended) throw corruptMirror(path, 'its end is missing')
}

/**
 * Yields a file's batches with their end offsets. Throws NS_E_DATA_CORRUPT on a hash mismatch, except that `tornEnd`
 * tolerates a torn final line.
 */
export async function* batchesIn(
  path: string,
  start: Position,
  { tornEnd }: { tornEnd: boolean }
): AsyncGenerator<{ readonly batch: MirroredBatch; readonly end: number }> {
  let position = start
  let { hash } = start
  let texts: string[] = []
  let end = 0
  let bad: number | undefined
  let number = 0
  for await (const text of textLines(path)) {
    number++
    if (bad !== undefined) throw corruptMirror(path, `line ${bad} fails its checksum`)
    end += Buffer.byteLength(text) + 1
    if (number === 1) continue
    const next = verifyChainedLine(hash, text)
    if (next === undefined) {
      bad = number
      continue
    }
    hash = next
    texts.push(text)
    if (text.endsWith(CONTINUATION_SUFFIX)) continue
    position = { n: position.n + 1, hash }
    yield { batch: batchOf(position, texts, path), end }
    texts = []
  }
  if (bad !== undefined && !(tornEnd && !(await endsWithNewline(path))))
    throw corruptMirror(path, `line ${bad} fails its checksum`)
}

/** Marks a batch that continues on the next line. A batch without its last line is ignored. */
const CONTINUATION_SUFFIX = ',"more":true}'

function batchOf(position: Position, texts: readonly string[], path: string): MirroredBatch {
  return {
    position,
    get writes() {
      return texts.flatMap(text => {
        const { n, w } = JSON.parse(text) as { n: number; w: [string, string | null][] }
        if (n !== position.n) throw corruptMirror(path, `expected batch ${position.n}, found batch ${n}`)
        return w.map(([key, value]) => ({ key, value: value ?? undefined }))
      })
    }
  }
}

export async function firstPositionOf({ path, n }: MirrorFile): Promise<Position> {
  const text = (await firstLine(path)).trimEnd()
  if (verifyChainedLine(CHAIN_START, text) === undefined) throw corruptMirror(path, 'its first line fails its checksum')
  const header = JSON.parse(text) as { batchesAfter?: number; chain?: string }
  if (header.batchesAfter !== n || header.chain === undefined)
    throw corruptMirror(path, 'its header belongs to another file')
  return { n, hash: header.chain }
}

export async function firstLine(path: string): Promise<string> {
  for await (const line of textLines(path)) return `${line}\n`
  return ''
}

async function endsWithNewline(path: string): Promise<boolean> {
  const { size } = await stat(path)
  await using file = await open(path, 'r')
  const last = Buffer.alloc(1)
  await file.read(last, 0, 1, Math.max(0, size - 1))
  return last[0] === 0x0a
}

export async function listMirrorFiles(dir: string): Promise<readonly MirrorFile[]> {
  const names = await readdir(dir).catch(() => [] as string[])
  return names
    .flatMap(name => {
      const [, kind, n] = NAME.exec(name) ?? []
      return kind === undefined ? [] : [{ kind: kind as MirrorFile['kind'], n: Number(n), path: join(dir, name) }]
    })
    .sort((a, b) => a.n - b.n)
}

function corruptMirror(path: string, why: string): NightshiftError {
  return new NightshiftError('NS_E_DATA_CORRUPT', `the mirror ${path} is damaged: ${why}`)
}

const PREFIX = '{"hash":"'
const HASH_END = PREFIX.length + 64
/** A line can have tens of megabytes, which are hashed and written in pieces so that they are not copied. */
export const PIECE_CHARS = 64 * 1024

export interface ChainedLine {
  readonly hash: string
  readonly pieces: readonly string[]
}

/**
 * Encodes one line of a hash-chained NDJSON file. Its first field is SHA-256(previous hash + rest of the line), so
 * changed, removed, inserted or reordered lines are detected without parsing.
 */
export function chainedLine(previous: string, body: object): ChainedLine {
  const fields = JSON.stringify(body).slice(1)
  if (fields.length <= PIECE_CHARS) {
    const hash = hashOf(previous, `,${fields}`)
    return { hash, pieces: [`${PREFIX}${hash}",${fields}\n`] }
  }
  const pieces = piecesOf(fields)
  const hasher = createHash('sha256').update(`${previous},`)
  for (const piece of pieces) hasher.update(piece)
  const hash = hasher.digest('hex')
  return { hash, pieces: [`${PREFIX}${hash}",`, ...pieces, '\n'] }
}

/** Never cuts a surrogate pair, whose halves have no UTF-8 encoding. */
function piecesOf(text: string): readonly string[] {
  const pieces: string[] = []
  for (let start = 0; start < text.length;) {
    const last = start + PIECE_CHARS - 1
    const end = last + ((text.codePointAt(last) ?? 0) > 0xffff ? 2 : 1)
    pieces.push(text.slice(start, end))
    start = end
  }
  return pieces
}

/** The line's hash if it chains from `previous`, otherwise undefined. */
export function verifyChainedLine(previous: string, line: string): string | undefined {
  if (!line.startsWith(PREFIX) || line[HASH_END] !== '"') return undefined
  const hash = line.slice(PREFIX.length, HASH_END)
  return hashOf(previous, line.slice(HASH_END + 1)) === hash ? hash : undefined
}

function hashOf(previous: string, rest: string): string {
  return digest('sha256', previous + rest)
}
