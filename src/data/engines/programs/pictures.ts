import sharp from 'sharp'
import { joinEach } from './joining.ts'
import { joinMosaic } from './pictures/mosaic.ts'
import { cutTiles } from './pictures/tiles.ts'
import { cutSources, engineMain } from './program.ts'

// Image tiling and stitching with libvips.

sharp.cache(false)
sharp.concurrency(1)

await engineMain({
  tiles: async () => await cutSources(cutTiles),
  mosaic: async () => await joinEach(/\.(png|jpe?g|webp|avif|tiff?|gif)$/i, 'picture', joinMosaic)
})
