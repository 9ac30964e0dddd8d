import { createGunzip } from 'node:zlib'
import { both, type FilePair, requireSame } from '../pair.ts'
import { READ_BLOCK_BYTES, expect, type Region } from '../region.ts'
import { withUnpacked } from '../scratch.ts'
import { inflate } from './members.ts'

const FLAGS = { extra: 4, name: 8, comment: 16 } as const

export async function compareGzip({ regions, compareMember }: FilePair): Promise<void> {
  requireSame('gzip header', both(regions, headerOf))
  const streams = both(regions, region => inflate([region], createGunzip({ chunkSize: READ_BLOCK_BYTES })))
  await withUnpacked(streams, async unpacked => await compareMember('', unpacked))
}

/** The extra field counts only by its length, because bgzip stores the compressed size there. */
function headerOf(region: Region): readonly string[] {
  const head = region.read(0, READ_BLOCK_BYTES)
  const flags = head.readUInt8(3)
  const extraBytes = (flags & FLAGS.extra) === 0 ? 0 : 2 + head.readUInt16LE(10)
  const fields = [`${extraBytes} extra bytes`]
  let at = 10 + extraBytes
  for (const field of ['name', 'comment'] as const) {
    if ((flags & FLAGS[field]) === 0) continue
    const end = head.indexOf(0, at)
    expect(end >= 0, `its ${field} has no end`)
    fields.push(`${field} ${head.toString('latin1', at, end)}`)
    at = end + 1
  }
  return fields
}
