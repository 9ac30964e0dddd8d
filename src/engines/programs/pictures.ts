import { renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import sharp from 'sharp'
import {
  type ChunkFiles,
  chunkResultFiles,
  type Chunks,
  type CutFile,
  cutSources,
  joinedName,
  onlyFile,
  outputPath,
  paramsOf,
  type ProgramFile,
  ReportedFailure,
  resultsByFile,
  engineMain,
  selection
} from './program.ts'

// Cuts pictures into tiles and joins tiles, with libvips.

sharp.cache(false)
sharp.concurrency(1)

/** Most pixels of a picture to be cut: it is read in strips, so this bounds time, not memory. */
const MOST_PIXELS = 10_000_000_000
/** Most pixels of a mosaic, which is put together in memory. */
const MOST_MOSAIC_BYTES = 1024 ** 3

async function tiles(): Promise<void> {
  const { size, overlap } = paramsOf('PARTITIONER') as { size: number; overlap: number }
  await cutSources(async (file, chunks) => {
    try {
      return { ...(await cutPicture(file, chunks, size, overlap)), size, overlap }
    } catch (error) {
      throw unreadable(file, error)
    }
  })
}

async function cutPicture(
  file: ProgramFile,
  chunks: Chunks,
  size: number,
  overlap: number
): Promise<{ width: number; height: number }> {
  const { width, height } = (await sharp(file.path, { limitInputPixels: MOST_PIXELS }).metadata()).autoOrient
  const dir = chunks.work('tiles')
  await sharp(file.path, { limitInputPixels: MOST_PIXELS, sequentialRead: true })
    .autoOrient()
    .png({ compressionLevel: 3 })
    .tile({ size, overlap, layout: 'dz', depth: 'one', skipBlanks: -1 })
    .toFile(`${dir}.dz`)
  for (let y = 0; y * size < height; y++)
    for (let x = 0; x * size < width; x++) renameSync(join(`${dir}_files`, '0', `${x}_${y}.png`), chunks.next())
  for (const made of [`${dir}_files`, `${dir}.dzi`]) rmSync(made, { recursive: true, force: true })
  return { width, height }
}

function unreadable({ name }: ProgramFile, error: unknown): ReportedFailure {
  return new ReportedFailure(
    `${name} cannot be read as a picture: ${(error as Error).message}`,
    'open it in a viewer; leave it out of the input, or convert it to PNG first'
  )
}

interface Grid {
  readonly width: number
  readonly height: number
  readonly size: number
  readonly overlap: number
}

async function mosaic(): Promise<void> {
  const params = paramsOf('ASSEMBLER')
  const groups = resultsByFile(chunkResultFiles(selection(params)))
  for (const { cut, results } of groups) {
    if (cut === undefined || !('width' in cut))
      throw new ReportedFailure('the chunks of this job are no tiles', 'cut the pictures with the partitioner "tiles"')
    await joinPicture(cut as CutFile & Grid, results, like =>
      joinedName(params['output'], cut, like, groups.length === 1)
    )
  }
}

async function joinPicture(
  grid: CutFile & Grid,
  results: readonly ChunkFiles[],
  nameOf: (like: string) => string
): Promise<void> {
  const columns = Math.ceil(grid.width / grid.size)
  const pieces = results.map(chunk => onlyFile(chunk, /\.(png|jpe?g|webp|avif|tiff?|gif)$/i, 'picture'))
  const [first] = pieces
  if (first === undefined) return
  if (pieces.length !== grid.chunks)
    throw new ReportedFailure(
      `${grid.chunks - pieces.length} tiles of ${grid.name} are missing`,
      'retry the chunks that failed'
    )
  const { scale, channels } = await scaleOf(first, grid)
  const width = grid.width * scale
  const height = grid.height * scale
  if (width * height * channels > MOST_MOSAIC_BYTES)
    throw new ReportedFailure(
      `${grid.name} would become a picture of ${width} × ${height}, which is more than fits into memory`,
      'keep the tiles with the assembler "images", or enlarge less'
    )
  const canvas = Buffer.alloc(width * height * channels)
  for (const [i, piece] of pieces.entries()) {
    const [x, y] = [i % columns, Math.floor(i / columns)]
    const left = x * grid.size * scale
    const top = y * grid.size * scale
    const w = Math.min(grid.size * scale, width - left)
    const h = Math.min(grid.size * scale, height - top)
    const area = {
      left: x === 0 ? 0 : grid.overlap * scale,
      top: y === 0 ? 0 : grid.overlap * scale,
      width: w,
      height: h
    }
    const pixels = await pixelsOf(piece, area, channels)
    for (let row = 0; row < h; row++)
      pixels.copy(canvas, ((top + row) * width + left) * channels, row * w * channels, (row + 1) * w * channels)
  }
  const name = nameOf(first.path)
  await sharp(canvas, { raw: { width, height, channels }, limitInputPixels: false })
    .toFile(outputPath(name))
    .catch((error: unknown) => {
      throw new ReportedFailure(
        `${name} cannot be written: ${(error as Error).message}`,
        'name an output that ends in .png, .jpg, .webp, .avif or .tif'
      )
    })
}

/** How much larger or smaller the app made its tiles. */
async function scaleOf(first: ProgramFile, grid: Grid): Promise<{ scale: number; channels: 3 | 4 }> {
  const whole = Math.min(grid.size + grid.overlap, grid.width)
  const { width, hasAlpha } = await sharp(first.path)
    .metadata()
    .catch((error: unknown) => {
      throw unreadable(first, error)
    })
  const scale = width / whole
  if (!Number.isInteger(scale))
    throw new ReportedFailure(
      `a tile of ${whole} pixels came back with ${width}, which is no whole multiple`,
      'let the app keep the size of its tiles, or enlarge them 2, 3, 4 … times'
    )
  return { scale, channels: hasAlpha ? 4 : 3 }
}

async function pixelsOf(
  piece: ProgramFile,
  area: { left: number; top: number; width: number; height: number },
  channels: 3 | 4
): Promise<Buffer> {
  try {
    const picture = sharp(piece.path).toColourspace('srgb').extract(area)
    return await (channels === 4 ? picture.ensureAlpha() : picture.removeAlpha()).raw({ depth: 'uchar' }).toBuffer()
  } catch (error) {
    throw unreadable(piece, error)
  }
}

await engineMain({ tiles, mosaic })
