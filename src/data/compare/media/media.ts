import { DEFAULT_TOLERANCE } from '../../../model/comparison.ts'
import { type Both, both, type FilePair, Mismatch, NEAR_FACTOR, requireSame } from '../pair.ts'
import { psnrOf } from '../rules.ts'
import { withPaths } from '../scratch.ts'
import { type Container, containerOf } from './containers.ts'
import { BlockReader, isDecoded, outputOf, probeStreams, type StreamFacts } from './ffmpeg.ts'
import { requireSameOutline } from './outline.ts'
import { pictureDecoding } from './pictures.ts'
import { comparePngPixels, pngHeaderOf } from './png.ts'
import { soundDecoding } from './sound.ts'
import type { StreamDifference } from './worst-region.ts'

/**
 * The PSNR that the worst region needs by default. A lossless file differs only by rounding. A lossy encoder turns
 * that into other decisions, whose effect is as large as its own loss.
 */
const DEFAULT_PSNR = {
  image: { lossless: 45, lossy: 28 },
  video: { lossless: 45, lossy: 25 },
  audio: { lossless: 60, lossy: 20 }
} as const
const LOSSLESS_CODEC = /^(png|tiff|ffv1|rawvideo|huffyuv|utvideo|flac|alac|pcm_[sf].*)$/

export async function compareMedia(pair: FilePair): Promise<void> {
  const { regions } = pair
  const [container, other] = both(regions, region => containerOf(region.text(0, 16)) as Container)
  if (container !== other) throw new Mismatch('format', container.demuxer, other.demuxer)
  const [header, otherHeader] = both(regions, region =>
    container.demuxer === 'png_pipe' ? pngHeaderOf(region) : undefined
  )
  const compareOutlines = (bytes: number, otherBytes: number): void =>
    requireSameOutline(pair, [container.outline(regions[0], bytes), container.outline(regions[1], otherBytes)])
  if (header !== undefined && otherHeader !== undefined) {
    const sizes = both([header, otherHeader], ({ width, height }) => [`${width} × ${height}`])
    requireSame('size', sizes)
    compareOutlines(0, 0)
    return judge(pair, await comparePngPixels(regions, header), DEFAULT_PSNR.image.lossless)
  }
  // an image's outline needs no decoder, and shows the variants that ffmpeg would misread
  if (container.isImage) compareOutlines(0, 0)
  await withPaths(regions, async paths => {
    const inputs = both(paths, path => ['-f', container.demuxer, '-i', `file:${path}`])
    const [a, b] = [await probeStreams(inputs[0]), await probeStreams(inputs[1])]
    requireSame('properties', [a.properties, b.properties])
    if (!container.isImage) compareOutlines(a.packetBytes, b.packetBytes)
    for (const stream of a.streams.filter(isDecoded)) await compareStream(pair, inputs, stream, container)
  })
}

async function compareStream(
  pair: FilePair,
  inputs: Both<readonly string[]>,
  stream: StreamFacts,
  { isImage }: Container
): Promise<void> {
  const kind = stream['codec_type'] === 'audio' ? 'audio' : isImage === true ? 'image' : 'video'
  const isLossless = LOSSLESS_CODEC.test(stream['codec_name'] ?? '')
  const usual = DEFAULT_PSNR[kind][isLossless ? 'lossless' : 'lossy']
  const isLosslessWebp = stream['codec_name'] === 'webp' && stream['pix_fmt'] === 'argb'
  const { args, compare } =
    kind === 'audio'
      ? soundDecoding(stream, usual, isLossless)
      : pictureDecoding(stream, kind, isLossless || isLosslessWebp)
  const output = ['-map', `0:${stream['index'] ?? ''}`, '-threads', '1', ...args, '-']
  const options = ['-nostdin', '-filter_threads', '1', '-noautorotate']
  const readers = both(inputs, input => new BlockReader(outputOf('ffmpeg', [...options, ...input, ...output])))
  try {
    judge(pair, await compare(readers), usual)
  } finally {
    await Promise.all(readers.map(async reader => await reader.close()))
  }
}

/** @param usual the default PSNR */
function judge(
  { rule, report, accept, demandsIdentity }: FilePair,
  { worst, local }: StreamDifference,
  usual: number
): void {
  if (worst === undefined) return
  const { tolerance = DEFAULT_TOLERANCE } = rule
  const required = rule.psnr ?? (tolerance === 0 ? Infinity : Math.min(usual, psnrOf(tolerance)))
  // a PSNR that the user chose is the whole rule
  const change = rule.psnr === undefined && required >= usual ? local : undefined
  if (change !== undefined && worst.psnr >= usual) {
    const { isClear, ...finding } = change
    return report({ ...finding, severity: isClear ? 'different' : 'near' })
  }
  if (worst.psnr >= required) return accept({ ...worst, size: 10 ** (-worst.psnr / 20) })
  const isNear = worst.psnr >= Math.min(usual, required) + psnrOf(NEAR_FACTOR) && change?.isClear !== true
  // any tolerance above 0 selects the usual PSNR
  const isUsual = worst.psnr >= usual && rule.psnr === undefined
  const needed = isUsual
    ? { tolerance: DEFAULT_TOLERANCE / NEAR_FACTOR, ...(demandsIdentity ? { noise: [] } : {}) }
    : {}
  report({ ...worst, ...needed, severity: isNear ? 'near' : 'different' })
}
