import { DEFAULT_TOLERANCE } from '../../../model/comparison.ts'
import { type Both, both, type FilePair, Mismatch, NEAR_FACTOR, requireSame } from '../pair.ts'
import { Malformed, Unsupported } from '../region.ts'
import { psnrOf } from '../rules.ts'
import { withPaths } from '../scratch.ts'
import { type Container, containerOf } from './containers.ts'
import { BlockReader, isDecoded, type MediaFacts, outputOf, probeStreams, type StreamFacts } from './ffmpeg.ts'
import { pictureDecoding, soundDecoding } from './samples.ts'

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
const REGION_PIXELS = { image: 8, video: 32 } as const

export async function compareMedia(pair: FilePair): Promise<void> {
  const [container, other] = both(pair.regions, region => containerOf(region.text(0, 16)) as Container)
  if (container !== other) throw new Mismatch('format', container.demuxer, other.demuxer)
  await withPaths(pair.regions, async paths => {
    const inputs = both(paths, path => ['-f', container.demuxer, '-i', `file:${path}`])
    const [a, b] = await probeBoth(inputs)
    requireSame('properties', [a.properties, b.properties])
    requireSameOutline([
      container.outline(pair.regions[0], a.packetBytes),
      container.outline(pair.regions[1], b.packetBytes)
    ])
    for (const stream of a.streams.filter(isDecoded)) await compareStream(pair, inputs, stream, container)
  })
}

/** If ffmpeg reads neither file, it probably lacks a feature of their format. */
async function probeBoth([first, second]: Both<readonly string[]>): Promise<Both<MediaFacts>> {
  const probes = [probeStreams(first), probeStreams(second)] as const
  const ends = await Promise.allSettled(probes)
  if (ends.every(end => end.status === 'rejected' && end.reason instanceof Malformed)) throw new Unsupported()
  return await Promise.all(probes)
}

function requireSameOutline([first, second]: Both<Iterable<string>>): void {
  const others = second[Symbol.iterator]()
  const requireNext = (expected: string | undefined): void => {
    const next = others.next()
    const value = next.done === true ? undefined : next.value
    if (value !== expected) throw new Mismatch('container', expected, value)
  }
  for (const part of first) requireNext(part)
  requireNext(undefined)
}

async function compareStream(
  { rule, report }: FilePair,
  inputs: Both<readonly string[]>,
  stream: StreamFacts,
  { isImage }: Container
): Promise<void> {
  const kind = stream['codec_type'] === 'audio' ? 'audio' : isImage === true ? 'image' : 'video'
  const { args, compare } =
    kind === 'audio' ? soundDecoding(stream) : pictureDecoding(stream, REGION_PIXELS[kind], kind === 'image')
  const output = ['-map', `0:${stream['index'] ?? ''}`, '-threads', '1', ...args, '-']
  const options = ['-nostdin', '-filter_threads', '1', '-noautorotate']
  const readers = both(inputs, input => new BlockReader(outputOf('ffmpeg', [...options, ...input, ...output])))
  try {
    const worst = (await compare(readers)).result()
    const { tolerance = DEFAULT_TOLERANCE } = rule
    const usual = DEFAULT_PSNR[kind][LOSSLESS_CODEC.test(stream['codec_name'] ?? '') ? 'lossless' : 'lossy']
    const required = rule.psnr ?? (tolerance === 0 ? Infinity : Math.min(usual, psnrOf(tolerance)))
    if (worst === undefined || worst.psnr >= required) return
    const isNear = worst.psnr >= Math.min(usual, required) + psnrOf(NEAR_FACTOR)
    // any tolerance above 0 selects the usual PSNR
    const needed = worst.psnr >= usual && rule.psnr === undefined ? { tolerance: DEFAULT_TOLERANCE / NEAR_FACTOR } : {}
    report({ ...worst, ...needed, severity: isNear ? 'near' : 'different' })
  } finally {
    await Promise.all(readers.map(async reader => await reader.close()))
  }
}
