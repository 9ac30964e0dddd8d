import { renameSync } from 'node:fs'
import { join } from 'node:path'
import type { Sharp } from 'sharp'
import { withScratch } from '../joining.ts'
import { lose } from '../lose.ts'
import { type Chunks, paramsOf, type ProgramFile, warn } from '../program.ts'
import { headOf, Page, reading } from './page.ts'
import { type Area, fitsPng, type Size } from './pixels.ts'
import { writeTiff } from './tiff.ts'

/** Stored with the job. Earlier releases cut only the first page, converted it to sRGB, and wrote no `pages`. */
export type Grid = { readonly size: number; readonly overlap: number; readonly pages?: readonly Size[] }

export interface Cell {
  readonly column: number
  readonly row: number
  /** the pixels that the tile gives to the mosaic */
  readonly own: Area
  /** all its pixels, with the overlap */
  readonly whole: Area
}

/** The tiles of a page, row by row. */
export function* cellsOf(page: Size, { size, overlap }: Grid): Iterable<Cell> {
  const area = (column: number, row: number, margin: number): Area => {
    const [left, top] = [Math.max(0, column * size - margin), Math.max(0, row * size - margin)]
    const width = Math.min(page.width, (column + 1) * size + margin) - left
    return { left, top, width, height: Math.min(page.height, (row + 1) * size + margin) - top }
  }
  for (let row = 0; row * size < page.height; row++)
    for (let column = 0; column * size < page.width; column++)
      yield { column, row, own: area(column, row, 0), whole: area(column, row, overlap) }
}

export async function cutTiles(file: ProgramFile, chunks: Chunks): Promise<Grid> {
  const { size, overlap } = paramsOf('PARTITIONER') as Grid
  const first = await Page.open(file)
  reportLosses(first)
  const pages: Size[] = []
  for (let number = 0; number < (first.metadata.pages ?? 1); number++) {
    const page = number === 0 ? first : await Page.open(file, number)
    page.reportChanges()
    const cut = fitsPng(page.format) ? cutToPng : cutToTiff
    await withScratch(async dir => await cut(page, { size, overlap }, chunks, dir), chunks.work('tiles'))
    pages.push(page.size)
  }
  return { size, overlap, pages }
}

async function cutToPng(page: Page, grid: Grid, chunks: Chunks, dir: string): Promise<void> {
  const layout = { ...grid, layout: 'dz', depth: 'one', skipBlanks: -1 } as const
  const save = async (image: Sharp): Promise<void> => {
    await image.png({ compressionLevel: 3 }).tile(layout).toFile(join(dir, 'page.dz'))
  }
  await reading(page, async () => await page.render(dir, save))
  for (const { column, row } of cellsOf(page.size, grid))
    renameSync(join(dir, 'page_files', '0', `${column}_${row}.png`), chunks.next())
}

async function cutToTiff(page: Page, grid: Grid, chunks: Chunks, dir: string): Promise<void> {
  const read = await page.decode(dir)
  const common = { format: page.format, icc: page.metadata.icc, resolution: await page.resolution(dir) }
  for (const { whole } of cellsOf(page.size, grid))
    await writeTiff(chunks.next(), [{ ...common, ...whole, pixels: () => [read(whole)] }])
}

/** Names what libvips leaves out or changes as it reads. */
function reportLosses({ file: { name, path }, metadata }: Page): void {
  if (metadata.format === 'png' && headOf(path, 65_536).includes('\0\0\0\x08acTL'))
    lose(`${name} is an animated PNG, of which only the first frame is cut`, 'convert it to a GIF, WebP or TIFF')
  if (metadata.gainMap !== undefined) warn(`${name}: its HDR gain map is left out`)
  if ((metadata.subifds ?? 0) > 0) warn(`${name}: its sub-images, such as the levels of a pyramid, are left out`)
}
