import { both, type FilePair } from '../pair.ts'
import { expect, type Region } from '../region.ts'
import { MAX_MEMBERS, type Member, pairMembers } from './members.ts'

// Tar libraries skip padding and unknown records. Here every byte must be accounted for.

const BLOCK = 512
const MAX_EXTENSION_BYTES = 16 * 1024
/** Times and owners come from the machine. */
const VOLATILE_PAX_RECORD = /^([acm]time|[ug]id|[ug]name)=[\w.-]{0,32}\n$/

interface TarMember extends Member {
  readonly data: Region
}

export async function compareTar({ regions, compareMember }: FilePair): Promise<void> {
  for (const [a, b] of pairMembers(both(regions, membersOf))) await compareMember(a.name, [a.data, b.data])
}

function membersOf(region: Region): readonly TarMember[] {
  const members: TarMember[] = []
  let extensions: string[] = []
  let at = 0
  for (let headers = 0; at < region.size && !region.slice(at, BLOCK).isZero(); headers++) {
    expect(headers < 2 * MAX_MEMBERS, 'it has too many members')
    const header = region.read(at, BLOCK)
    const field = (start: number, end: number): string => header.toString('latin1', start, end).replace(/\0+$/, '')
    expect(octal(field(148, 156)) === checksumOf(header), 'a header has a wrong checksum')
    const data = region.slice(at + BLOCK, octal(field(124, 136)))
    const padding = region.slice(at + BLOCK + data.size, (BLOCK - (data.size % BLOCK)) % BLOCK)
    expect(padding.isZero(), 'bytes follow a member')
    at += BLOCK + data.size + padding.size
    const type = field(156, 157) || '0'
    if (type === 'x' || type === 'L' || type === 'K') {
      expect(data.size <= MAX_EXTENSION_BYTES && extensions.length < 64, 'a header is too long')
      const text = data.text(0, data.size)
      extensions.push(...(type === 'x' ? paxRecords(text) : [`${type === 'L' ? 'path' : 'linkpath'}=${text}`]))
      continue
    }
    const longName = extensions.findLast(record => record.startsWith('path='))?.slice('path='.length, -1)
    const name = longName ?? [field(345, 512), field(0, 100)].filter(part => part !== '').join('/')
    // a hard link must follow its target, and the prefix of a name counts only under the POSIX magic
    const context = type === '1' ? `member ${members.length}` : field(345, 512) && field(257, 265)
    const device = type === '3' || type === '4' ? field(329, 345) : ''
    const attributes = [`type ${type}`, `mode ${field(100, 108)}`, field(157, 257), context, device, ...extensions]
    members.push({ name, attributes: JSON.stringify(attributes.filter(part => part !== '')), data })
    extensions = []
  }
  expect(extensions.length === 0 && region.slice(at).isZero(), 'bytes follow the last member')
  return members
}

function octal(text: string): number {
  expect(/^ *[0-7]+[ \0]*$/.test(text), 'a header has an invalid number')
  return Number.parseInt(text, 8)
}

function checksumOf(header: Buffer): number {
  return header.reduce((sum, byte, i) => sum + (i >= 148 && i < 156 ? 0x20 : byte), 0)
}

/** Each record is "LENGTH KEY=VALUE\n". */
function paxRecords(text: string): readonly string[] {
  const records: string[] = []
  for (let rest = text; rest !== '';) {
    const [prefix = ''] = /^\d+ /.exec(rest) ?? []
    const length = Number(prefix)
    expect(length > prefix.length && length <= rest.length, 'a pax record is invalid')
    records.push(rest.slice(prefix.length, length))
    rest = rest.slice(length)
  }
  return records.filter(record => !VOLATILE_PAX_RECORD.test(record))
}
