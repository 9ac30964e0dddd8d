import sharp from 'sharp'
import { expect, it } from 'vitest'
import { pictureTypeOf } from '../../src/service/picture-type.ts'

const noise = { type: 'gaussian', mean: 128, sigma: 30 } as const
const image = sharp({ create: { width: 64, height: 64, channels: 3, background: 'red', noise } })

it.each(['png', 'jpeg', 'webp'] as const)('knows a whole %s from one that is cut off', async format => {
  const content = await image.clone().toFormat(format).toBuffer()
  expect(pictureTypeOf(content)).toBe(`image/${format}`)
  expect(pictureTypeOf(content.subarray(0, -100))).toBeUndefined()
})

it('refuses a PNG with a changed byte', async () => {
  const content = await image.clone().png().toBuffer()
  content[200] = (content[200] ?? 0) ^ 1
  expect(pictureTypeOf(content)).toBeUndefined()
})
