import { once } from 'node:events'
import { promisify } from 'node:util'
import { crc32, createInflateRaw } from 'node:zlib'
import yauzl from 'yauzl'
import { errorMessage } from '../../../model/errors.ts'
import { both, type FilePair, type FormatReader, requireSame } from '../pair.ts'
import { READ_BLOCK_BYTES, expect, Malformed, type Region, Unsupported } from '../region.ts'
import { withPaths, withUnpacked } from '../scratch.ts'
import { inflate, MAX_MEMBERS, type Member, pairMembers } from './members.ts'
import { checkpointReaders } from './pytorch.ts'

const [STORED, DEFLATED] = [0, 8]
const FLAGS = { encrypted: 1, descriptor: 8, utf8: 0x800 } as const
const SIZES = { localHeader: 30, centralHeader: 46, end: 22, zip64End: 76, maxDescriptor: 24 } as const
/** Extra fields with 64-bit sizes, times and owners, and PyTorch's alignment. */
const VOLATILE_FIELDS = [0x0001, 0x000a, 0x5455, 0x5855, 0x7855, 0x7875, 0x4246]
const MAX_VOLATILE_BYTES = 128

interface ZipMember extends Member {
  readonly entry: yauzl.Entry
  readonly data: Region
}

export async function compareZip({ regions, compareMember, report }: FilePair): Promise<void> {
  await withPaths(regions, async paths => {
    const [a, b] = [await readZip(paths[0], regions[0]), await readZip(paths[1], regions[1])]
    requireSame('zip comment', [[a.comment], [b.comment]])
    const pairs = pairMembers([a.members, b.members])
    const readerOf = specialReaders(a.members, report)
    for (const members of pairs) {
      const { name } = members[0]
      await withUnpacked(
        both(members, contentOf),
        async unpacked => await compareMember(name, unpacked, readerOf(name))
      )
    }
  })
}

/** Readers for the members of formats that are built on zip. */
function specialReaders(
  members: readonly ZipMember[],
  report: FilePair['report']
): (name: string) => FormatReader | undefined {
  const pickle = members.find(
    ({ name, entry }) => /^[^/]+\/data\.pkl$/.test(name) && entry.compressionMethod === STORED
  )
  if (pickle !== undefined) {
    const readerOf = checkpointReaders(pickle.data)
    return name => readerOf(name.slice(name.indexOf('/') + 1))
  }
  if (!members.some(({ name }) => name === 'xl/workbook.xml')) return () => undefined
  const reportDates: FormatReader = async ({ name }) =>
    report({ severity: 'uncertain', place: `its dates in ${name} differ`, expected: '', actual: '', format: 'xlsx' })
  return name => (name === 'docProps/core.xml' ? reportDates : undefined)
}

async function readZip(path: string, region: Region): Promise<{ comment: string; members: readonly ZipMember[] }> {
  const entries: yauzl.Entry[] = []
  try {
    // nothing is extracted, so the names need no checks
    const zip = await promisify<string, yauzl.Options, yauzl.ZipFile>(yauzl.open)(path, { decodeStrings: false })
    zip.on('entry', (entry: yauzl.Entry) => entries.length > MAX_MEMBERS || entries.push(entry))
    await once(zip, 'end')
    expect(entries.length <= MAX_MEMBERS, 'it has too many members')
    const comment = Buffer.from(zip.comment).toString('latin1')
    return { comment, members: locateMembers(region.slice(0, region.size - comment.length), entries) }
  } catch (error) {
    // yauzl's errors have no code, unlike those of the system
    throw (error as NodeJS.ErrnoException).syscall === undefined ? new Malformed(errorMessage(error)) : error
  }
}

/** Members and directory must fill the file. Streaming readers use the local headers, so these must agree with it. */
function locateMembers(region: Region, entries: readonly yauzl.Entry[]): readonly ZipMember[] {
  let end = 0
  let maxGap = 0
  const requireNextAt = (start: number): void =>
    expect(start >= end && start <= end + maxGap, 'it has bytes outside its members')
  const ordered = entries.toSorted((a, b) => a.relativeOffsetOfLocalHeader - b.relativeOffsetOfLocalHeader)
  const members = ordered.map((entry): ZipMember => {
    const { relativeOffsetOfLocalHeader: start, generalPurposeBitFlag: flags, fileNameRaw } = entry
    requireNextAt(start)
    const header = region.read(start, SIZES.localHeader)
    const name = region.read(start + header.length, header.readUInt16LE(26))
    const extra = region.read(start + header.length + name.length, header.readUInt16LE(28))
    const isSame = name.equals(fileNameRaw) && header.readUInt16LE(8) === entry.compressionMethod
    expect(header.readUInt32BE() === 0x504b0304 && isSame, 'a local header contradicts the directory')
    const dataStart = start + header.length + name.length + extra.length
    end = dataStart + entry.compressedSize
    maxGap = (flags & FLAGS.descriptor) === 0 ? 0 : SIZES.maxDescriptor
    const attributes = [
      `mode ${(entry.externalFileAttributes >>> 16).toString(8)}`,
      ...(name.some(byte => byte > 0x7f) ? [flags & FLAGS.utf8, name.toString('hex')] : []),
      ...[extra, entry.extraFieldRaw].map(lastingFields),
      entry.fileCommentRaw.toString('hex')
    ]
    const data = region.slice(dataStart, entry.compressedSize)
    return { name: name.toString(), attributes: attributes.join(' ').trimEnd(), entry, data }
  })
  const isZip64 = region.text(Math.max(0, region.size - SIZES.end - SIZES.zip64End), 4) === 'PK\x06\x06'
  let directoryBytes = SIZES.end + (isZip64 ? SIZES.zip64End : 0)
  for (const { fileNameLength, extraFieldLength, fileCommentLength } of entries)
    directoryBytes += SIZES.centralHeader + fileNameLength + extraFieldLength + fileCommentLength
  requireNextAt(region.size - directoryBytes)
  return members
}

function lastingFields(extra: Buffer): string {
  if (extra.length > MAX_VOLATILE_BYTES) return extra.toString('hex')
  const fields = yauzl.parseExtraFields(extra).filter(({ id }) => !VOLATILE_FIELDS.includes(id))
  return fields.map(({ id, data }) => `${id}:${data.toString('hex')}`).join()
}

async function* contentOf({ entry, data, name }: ZipMember): AsyncGenerator<Uint8Array> {
  const { compressionMethod: method, generalPurposeBitFlag: flags } = entry
  if ((method !== STORED && method !== DEFLATED) || (flags & FLAGS.encrypted) !== 0) throw new Unsupported()
  const blocks = method === STORED ? data.blocks() : inflate([data], createInflateRaw({ chunkSize: READ_BLOCK_BYTES }))
  let [size, checksum] = [0, 0]
  for await (const block of blocks) {
    size += block.length
    checksum = crc32(block, checksum)
    yield block
  }
  expect(size === entry.uncompressedSize && checksum === entry.crc32, `${name} has a wrong size or checksum`)
}
