import type { Group } from '../joining.ts'
import { ReportedFailure, warn } from '../program.ts'
import { writeMosaicImage } from './output.ts'
import { Page } from './page.ts'
import {
  type Area,
  commonFormat,
  convert,
  formatName,
  isSameFormat,
  pixelBytes,
  type PixelFormat,
  sampleBits,
  type Size
} from './pixels.ts'
import { isDescriptive, isPortableTag, tagList, validTags } from './tags.ts'
import { readTags, type Tags, type TiffPage } from './tiff.ts'
import { type Cell, cellsOf, type Grid } from './tiles.ts'

type Tile = Cell & { readonly page: Page }

/** One row of tiles is in memory, twice. */
const MAX_ROW_BYTES = 768 * 1024 ** 2
const KEEP_TILES = 'keep the tiles with the assembler "images"'

export async function joinMosaic(group: Group): Promise<void> {
  const { cut, source, pieces, scratch } = group
  if (cut === undefined || source === undefined || !('size' in cut))
    throw new ReportedFailure('the chunks of this job are not tiles', 'cut the images with the partitioner "tiles"')
  const grid = cut as typeof cut & Grid & Size
  const sizes = grid.pages ?? [grid]
  const first = await Page.open(source)
  const tags = first.metadata.format === 'tiff' ? readTags(source.path, isPortableTag).slice(0, sizes.length) : []
  const lost = tags.flatMap(({ skipped }) => skipped.filter(isDescriptive))
  if (lost.length > 0) warn(`${source.name} has TIFF tags that cannot be copied to a mosaic: ${tagList(lost)}`)
  const results = new Map(pieces.map(piece => [piece.index, piece]))
  const pages: TiffPage[] = []
  let index = 0
  for (const [number, size] of sizes.entries()) {
    const tiles: Tile[] = []
    for (const cell of cellsOf(size, grid)) {
      const piece = results.get(index++)
      if (piece !== undefined) tiles.push({ ...cell, page: await Page.open(piece) })
    }
    tiles.find(({ page }) => page.changes.length > 0)?.page.reportChanges()
    const original = number === 0 ? first : await Page.open(source, number)
    pages.push(await planPage(original, tags[number]?.tags ?? new Map(), tiles, grid, scratch))
  }
  await writeMosaicImage(group, pages, first)
}

/** Pixels come from the tiles. Apps seldom keep metadata, so that comes from the original. */
async function planPage(
  original: Page,
  tags: Tags,
  tiles: readonly Tile[],
  grid: Grid,
  scratch: string
): Promise<TiffPage> {
  const { name } = original.file
  const scale = scaleOf(tiles)
  const format = formatOf(tiles) ?? original.format
  const size = { width: original.size.width * scale, height: original.size.height * scale }
  const rowHeight = Math.min(size.height, grid.size * scale)
  if (size.width * rowHeight * pixelBytes(format) > MAX_ROW_BYTES)
    throw new ReportedFailure(
      `one row of tiles of ${name} does not fit into memory`,
      `cut smaller tiles, or ${KEEP_TILES}`
    )
  if (sampleBits(format) < sampleBits(original.format))
    warn(`${name} has ${sampleBits(original.format)} bits a sample, but the app wrote ${sampleBits(format)}`)
  const geometry = scale === 1 && (original.metadata.orientation ?? 1) === 1
  const valid = validTags(tags, { geometry, format: isSameFormat(format, original.format) })
  const stale = [...tags.keys()].filter(tag => !valid.has(tag) && isDescriptive(tag))
  if (stale.length > 0)
    warn(`${name} changed its size, orientation or pixel format, and loses the TIFF tags ${tagList(stale)}`)
  const hasSameColours = grid.pages !== undefined && format.model === original.format.model
  const [x, y] = await original.resolution(scratch)
  return {
    ...size,
    format,
    resolution: [x * scale, y * scale],
    icc:
      tiles.find(({ page }) => page.format.model === format.model)?.page.metadata.icc ??
      (hasSameColours ? original.metadata.icc : undefined),
    tags: valid,
    pixels: () => paint(tiles, { ...size, format, scale, rowHeight }, scratch)
  }
}

/** How many times the app enlarged its tiles. */
function scaleOf(tiles: readonly Tile[]): number {
  const scale = tiles[0] === undefined ? 1 : Math.ceil(tiles[0].page.size.width / tiles[0].whole.width)
  for (const { page, whole } of tiles)
    if (page.size.width !== whole.width * scale || page.size.height !== whole.height * scale)
      throw new ReportedFailure(
        `${page.file.name} has ${page.size.width} × ${page.size.height} pixels, ` +
          `its tile had ${whole.width} × ${whole.height}`,
        `let the app keep the size of its tiles or enlarge all 2, 3, 4 … times, or ${KEEP_TILES}`
      )
  return scale
}

function formatOf(tiles: readonly Tile[]): PixelFormat | undefined {
  let format: PixelFormat | undefined
  for (const { page } of tiles) {
    const before = format ?? page.format
    format = commonFormat(before, page.format)
    if (format === undefined)
      throw new ReportedFailure(
        `${page.file.name} is ${formatName(page.format)}, but other tiles are ${formatName(before)}`,
        `let every task write the same format, or ${KEEP_TILES}`
      )
  }
  return format
}

interface Canvas extends Size {
  readonly format: PixelFormat
  readonly scale: number
  readonly rowHeight: number
}

/** Yields the pixels of each row of tiles. Where a tile is missing they are 0. */
async function* paint(tiles: readonly Tile[], canvas: Canvas, scratch: string): AsyncIterable<Buffer> {
  const { width, height, format, scale, rowHeight } = canvas
  const bytes = pixelBytes(format)
  for (let row = 0; row * rowHeight < height; row++) {
    const strip = Buffer.alloc(width * Math.min(rowHeight, height - row * rowHeight) * bytes)
    for (const { page, own, whole } of tiles.filter(tile => tile.row === row)) {
      const [left, top] = [(own.left - whole.left) * scale, (own.top - whole.top) * scale]
      const area: Area = { left, top, width: own.width * scale, height: own.height * scale }
      const pixels = convert((await page.decode(scratch))(area), page.format, format)
      const line = area.width * bytes
      for (let y = 0; y < area.height; y++)
        pixels.copy(strip, (y * width + own.left * scale) * bytes, y * line, (y + 1) * line)
    }
    yield strip
  }
}
