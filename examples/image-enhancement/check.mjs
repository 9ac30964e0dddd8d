import { join } from 'node:path'

/** Compares the output with the full-size original and with plain interpolation. */
export async function check({ dir, out, library: sharp }) {
  const rows = await Promise.all(
    ['cat', 'coffee'].map(async name => {
      const large = await grey(sharp(join(out, `${name}.png`)))
      const original = await grey(sharp(join(dir, `expected/${name}-part.png`)))
      const plain = await grey(sharp(join(dir, `input/${name}.png`)).resize(256, 192, { kernel: 'cubic' }))
      return {
        ...{ name, size: large.length, edges: edges(large) / edges(plain) },
        ...{ difference: difference(large, original), plainDifference: difference(plain, original) }
      }
    })
  )
  return {
    table: rows.map(({ name, difference, plainDifference, edges }) => ({
      picture: name,
      'difference from the original': `${difference.toFixed(1)} of 255`,
      'with plain enlarging': plainDifference.toFixed(1),
      'edges, against plain enlarging': `${edges.toFixed(2)} times`
    })),
    files: rows.map(({ name }) => ({ path: `${name}.png`, about: `${name}, 256 × 192 instead of 64 × 48` })),
    checks: rows.flatMap(({ name, size, difference, plainDifference, edges }) => [
      { what: `${name} is four times as wide and high`, holds: size === 256 * 192 },
      { what: 'it is nearer to the original than plain enlarging comes', holds: difference < plainDifference },
      { what: 'its edges are sharper than plain enlarging makes them', holds: edges > 1.1 }
    ])
  }
}

async function grey(picture) {
  return await picture.removeAlpha().greyscale().raw().toBuffer()
}

/** Root-mean-square pixel difference of two images. */
function difference(a, b) {
  return Math.sqrt(a.reduce((sum, value, i) => sum + (value - b[i]) ** 2, 0) / a.length)
}

/** How much neighbouring pixels differ. */
function edges(pixels) {
  return pixels.reduce((sum, value, i) => (i % 256 === 0 ? sum : sum + (value - pixels[i - 1]) ** 2), 0)
}
