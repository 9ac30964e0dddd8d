import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'

/** Crops two images and downscales the crops 4x as the input. */
export async function prepare(dir, sharp) {
  const part = { left: 100, top: 60, width: 256, height: 192 }
  await mkdir(join(dir, 'input'), { recursive: true })
  for (const name of ['cat', 'coffee']) {
    const original = await sharp(join(dir, `expected/${name}.png`)).extract(part).png().toBuffer()
    await sharp(original).toFile(join(dir, `expected/${name}-part.png`))
    await sharp(original).resize(part.width / 4, part.height / 4).png().toFile(join(dir, `input/${name}.png`))
  }
}
