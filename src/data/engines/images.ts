import { posix } from 'node:path'
import { layoutResults } from '../blocks/task-files.ts'
import type { Assembler, ProgramEngine } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { defuseGitPath } from '../../model/paths.ts'
import { type ZipEntry, zipArchive } from './archives.ts'
import { describe, FORMAT_SELECTION, OUTPUT } from './parameters.ts'
import { GAPS, lossHandler, LOSSY } from './losses.ts'

export const imagesAssembler: Assembler = {
  kind: 'assembler',
  ...describe({
    name: 'images',
    data: 'images',
    summary: 'The pictures of all results, with a page that shows them',
    about: `Collects the images from the results and adds index.html, a page that shows them all
with their names. Other files are left out.`,
    params: {
      output: { ...OUTPUT, description: 'Name of a zip archive for the images and the page; a directory if not given' },
      title: { type: 'string', maxLength: 200, default: 'Pictures', description: 'Heading of the page' },
      ...LOSSY
    },
    example: '--assembler images --input photos/ --out result'
  }),
  async assemble(results, out, { output, title, lossy }, { signal, warn }) {
    const layout = layoutResults(results.chunks, results.chunkCount)
    const others: string[] = []
    let hasImages = false
    let page = 'index.html'
    for await (const { placedPath } of layout) {
      signal.throwIfAborted()
      if (isImage(placedPath)) {
        hasImages = true
        if (placedPath.startsWith('index.html/')) page = 'pictures.html'
      } else if (others.length < 5) others.push(placedPath)
    }
    if (!hasImages) throw noImages(others)
    if (others.length > 0)
      lossHandler({ lossy }, warn)(
        `results that are no images are left out: ${others.join(', ')}`,
        'keep all with the assembler "passthrough" or "zip"'
      )
    const pictures = async function* (): AsyncIterable<ZipEntry> {
      for await (const { file, placedPath } of layout)
        if (isImage(placedPath)) yield { path: defuseGitPath(placedPath), open: () => results.open(file) }
    }
    const entries = async function* (): AsyncIterable<ZipEntry> {
      yield { path: page, open: () => galleryHtml(pictures(), String(title)) }
      yield* pictures()
    }
    if (output !== undefined) {
      await out.write(output as string, zipArchive(entries(), { compress: false, signal }))
      return
    }
    for await (const { path, open } of entries()) {
      signal.throwIfAborted()
      await out.write(path, open())
    }
  }
}

const SHARP = { name: 'pictures', programs: [], part: 'images' } as const
const WITH_SHARP = 'Needs sharp: "nightshift engine install images" installs it.'

// These engines are implemented in programs/pictures.ts.

export const tilesPartitioner: ProgramEngine = {
  kind: 'partitioner',
  ...describe({
    name: 'tiles',
    data: 'images',
    summary: 'A grid of tiles of each picture, with overlap if you like',
    about: `Cuts images into square tiles, row by row; tiles at the right and lower edge may be smaller.
A chunk is a PNG of 8 or 16 bits, or a TIFF for what PNG cannot hold (float, CMYK, more bands).
Every page is cut. Images may be larger than memory.
${WITH_SHARP}`,
    params: {
      size: {
        type: 'integer',
        minimum: 16,
        maximum: 8192,
        default: 512,
        description: 'Tile width and height in pixels'
      },
      overlap: {
        type: 'integer',
        minimum: 0,
        maximum: 1024,
        default: 0,
        description: 'Pixels that a tile shares with each neighbour, beside its size'
      },
      ...LOSSY
    },
    example: `--partitioner tiles --param partitioner.overlap=16 --assembler mosaic \\
    --input satellite.tif --out result`
  }),
  program: SHARP
}

export const mosaicAssembler: ProgramEngine = {
  kind: 'assembler',
  ...describe({
    name: 'mosaic',
    data: 'images',
    summary: 'Tiles in the picture again that they were cut from',
    about: `Puts the tiles of the partitioner "tiles" together again, trimming the overlap. The app may have
made each 2, 3, 4 … times as large: then the image is too. ${WITH_SHARP}`,
    params: { ...FORMAT_SELECTION, ...GAPS, ...LOSSY },
    example: '--partitioner tiles --assembler mosaic --input photo.jpg --out result'
  }),
  program: { ...SHARP, readsSource: true }
}

const IMAGE_EXTENSION = /^\.(png|jpe?g|webp|avif|gif|svg|bmp|ico|tiff?)$/i

const isImage = (path: string): boolean => IMAGE_EXTENSION.test(posix.extname(path))

function noImages(others: readonly string[]): NightshiftError {
  return new NightshiftError(
    'NS_E_ENGINE_FAILED',
    `the results hold no picture${others.length === 0 ? '' : `, but ${others.join(', ')}`}`,
    { remedy: 'let the app write files such as .png or .jpg, or use the assembler "passthrough"' }
  )
}

/**
 * Renders the gallery. App-supplied names are escaped against XSS and path traversal, which can make them twenty times
 * longer, so the page is streamed.
 */
async function* galleryHtml(pictures: AsyncIterable<ZipEntry>, title: string): AsyncIterable<Uint8Array> {
  yield Buffer.from(headOf(title))
  for await (const { path } of pictures) {
    const address = escapeHtml(path.split('/').map(encodeURIComponent).join('/'))
    const text = escapeHtml(path)
    yield Buffer.from(
      `<figure><a href="${address}"><img src="${address}" alt="${text}" ` +
        `loading="lazy"></a><figcaption>${text}</figcaption></figure>\n`
    )
  }
  yield Buffer.from('</main>\n</html>\n')
}

function headOf(title: string): string {
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<meta http-equiv="Content-Security-Policy"
  content="default-src 'none'; img-src 'self' file:; style-src 'unsafe-inline'">
<title>${escapeHtml(title)}</title>
<style>
body { font: 16px system-ui, sans-serif; margin: 2rem; color-scheme: light dark }
main { display: grid; grid-template-columns: repeat(auto-fill, minmax(14rem, 1fr)); gap: 1rem }
figure { margin: 0 } img { width: 100%; height: 11rem; object-fit: contain; background: #8882 }
figcaption { overflow-wrap: anywhere; font-size: 0.85rem }
</style>
<h1>${escapeHtml(title)}</h1>
<main>
`
}

const ENTITIES: Readonly<Record<string, string>> = {
  '&': '&amp;',
  '<': '&lt;',
  '>': '&gt;',
  '"': '&quot;',
  "'": '&#39;'
}

function escapeHtml(text: string): string {
  return text.replace(/[&<>"']/g, character => ENTITIES[character] ?? '')
}
