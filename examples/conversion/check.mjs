import { readdir, readFile, stat } from 'node:fs/promises'
import { join } from 'node:path'

/** Decodes each image with an independent library and compares it with the original. */
export async function check({ dir, out, library: sharp }) {
  const pictures = (await readdir(join(dir, 'input'))).filter(name => !name.startsWith('broken'))
  const reports = await Promise.all((await readdir(out)).filter(name => name.endsWith('.csv')).map(name => readFile(join(out, name), 'utf8')))
  const table = []
  for (const name of pictures) {
    const original = join(dir, 'input', name)
    for (const format of ['avif', 'webp']) {
      const path = join(out, name.replace(/\.\w+$/, `.${format}`))
      const { width, height } = await sharp(path).metadata()
      const { size } = await stat(path)
      table.push({ picture: name, format, size: `${width} × ${height}`, before: (await stat(original)).size, after: size, difference: await difference(sharp, original, path) })
    }
  }
  return {
    table: table.map(row => ({ ...row, difference: `${row.difference.toFixed(1)} of 255` })),
    checks: [
      { what: `all ${pictures.length} pictures are there in both formats, and look like the originals`, holds: table.length === 2 * pictures.length && table.every(row => row.difference < 6) },
      { what: 'each is smaller than its original', holds: table.every(row => row.after < row.before) },
      { what: 'the broken file is reported', holds: reports.some(text => /broken\.tiff,.*cannot identify/.test(text)) }
    ]
  }
}

/** Mean absolute pixel difference of two images. */
async function difference(sharp, one, two) {
  const [a, b] = await Promise.all([one, two].map(path => sharp(path).removeAlpha().toColourspace('srgb').raw().toBuffer()))
  return a.reduce((sum, value, i) => sum + Math.abs(value - b[i]), 0) / a.length
}
