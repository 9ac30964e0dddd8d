import { Buffer } from '#buffer'

/**
 * Lowers the maximum of a module's memory and tables to what the task may use. V8 then enforces it.
 * @throws ModuleRefused when the module starts with more, has several memories, or shares its memory
 */
export function capModule(bytes: Uint8Array, memoryBytes: number): Uint8Array<ArrayBuffer> {
  const reader = new Reader(bytes)
  if (bytes.byteLength < 8 || reader.u32() !== 0x6d736100 || reader.u32() !== 1)
    throw new ModuleRefused('invalid', 'is not a WebAssembly module')
  const parts: Uint8Array[] = [bytes.subarray(0, 8)]
  while (reader.at < bytes.byteLength) {
    const start = reader.at
    const id = reader.byte()
    const size = reader.leb()
    const body = reader.take(size)
    if (id === SECTION.memory) parts.push(section(id, capMemories(new Reader(body), memoryBytes)))
    else if (id === SECTION.table) parts.push(section(id, capTables(new Reader(body))))
    else parts.push(bytes.subarray(start, reader.at))
  }
  return new Uint8Array(Buffer.concat(parts))
}

function capMemories(reader: Reader, memoryBytes: number): number[] {
  const count = reader.leb()
  if (count > 1) throw new ModuleRefused('invalid', `declares ${count} memories, one is supported`)
  const out = [...encode(count)]
  for (let i = 0; i < count; i++) {
    const limits = readLimits(reader)
    const pages = Math.min(MAX_PAGES, Math.floor(memoryBytes / PAGE))
    if (limits.minimum > pages)
      throw new ModuleRefused('memory', `starts with ${Math.ceil(limits.minimum / 16)} MiB of memory`)
    out.push(...writeLimits(limits.minimum, Math.min(limits.maximum ?? pages, pages)))
  }
  return out
}

function capTables(reader: Reader): number[] {
  const count = reader.leb()
  if (count > MAX_TABLES)
    throw new ModuleRefused('invalid', `declares ${count} tables, at most ${MAX_TABLES} are supported`)
  const out = [...encode(count)]
  for (let i = 0; i < count; i++) {
    const type = reader.byte()
    if (type !== 0x70 && type !== 0x6f)
      throw new ModuleRefused('invalid', 'declares a table of a type that is not supported')
    const limits = readLimits(reader)
    if (limits.minimum > MAX_TABLE_ENTRIES)
      throw new ModuleRefused(
        'invalid',
        `declares a table of ${limits.minimum} entries, at most ${MAX_TABLE_ENTRIES} are supported`
      )
    out.push(type, ...writeLimits(limits.minimum, Math.min(limits.maximum ?? MAX_TABLE_ENTRIES, MAX_TABLE_ENTRIES)))
  }
  return out
}

const PAGE = 65536
/** The 32-bit address space. V8 rejects a higher maximum. */
const MAX_PAGES = 65536
const SECTION = { table: 4, memory: 5 } as const
const FLAG = { hasMaximum: 1, shared: 2, wide: 4 } as const

/** V8 needs 16 bytes per entry. */
const MAX_TABLE_ENTRIES = 1024 * 1024

const MAX_TABLES = 16

function readLimits(reader: Reader): { minimum: number; maximum: number | undefined } {
  const flags = reader.byte()
  if ((flags & ~FLAG.hasMaximum) !== 0)
    throw new ModuleRefused('invalid', (flags & FLAG.shared) !== 0 ? 'uses shared memory' : 'uses 64-bit memory')
  const minimum = reader.leb()
  return { minimum, maximum: (flags & FLAG.hasMaximum) !== 0 ? reader.leb() : undefined }
}

function writeLimits(minimum: number, maximum: number): number[] {
  return [FLAG.hasMaximum, ...encode(minimum), ...encode(maximum)]
}

function section(id: number, body: number[]): Uint8Array {
  return Uint8Array.from([id, ...encode(body.length), ...body])
}

function encode(value: number): number[] {
  return value < 128 ? [value] : [(value % 128) | 0x80, ...encode(Math.floor(value / 128))]
}

/** A module that cannot run here. The reason `memory` means that only its size is too large. */
export class ModuleRefused extends Error {
  readonly reason: 'memory' | 'invalid'
  constructor(reason: 'memory' | 'invalid', message: string) {
    super(message)
    this.reason = reason
  }
}

class Reader {
  at = 0
  readonly #bytes: Uint8Array
  constructor(bytes: Uint8Array) {
    this.#bytes = bytes
  }

  byte(): number {
    const value = this.#bytes[this.at++]
    if (value === undefined) throw new ModuleRefused('invalid', 'is truncated')
    return value
  }

  u32(): number {
    return (this.byte() | (this.byte() << 8) | (this.byte() << 16) | (this.byte() << 24)) >>> 0
  }

  leb(): number {
    let value = 0
    for (let scale = 1, i = 0; i < 5; i++, scale *= 128) {
      const byte = this.byte()
      value += (byte & 0x7f) * scale
      if ((byte & 0x80) === 0) return value
    }
    throw new ModuleRefused('invalid', 'contains a number that is too long')
  }

  take(size: number): Uint8Array {
    if (this.at + size > this.#bytes.byteLength) throw new ModuleRefused('invalid', 'is truncated')
    return this.#bytes.subarray(this.at, (this.at += size))
  }
}
