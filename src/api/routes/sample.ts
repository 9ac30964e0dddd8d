import { join } from 'node:path'
import { readBlock } from '../../data/blocks/block-directory.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'
import { PACKAGE_ROOT } from '../../util/program-files.ts'
import { withFilesStored } from './blocks.ts'
import { JobReply, jobReply } from './job-schemas.ts'
import { about, type Routes } from './common-schemas.ts'

/** Tiles per side: enough to spread across machines, few enough for one to finish in a minute. */
const TILES = 5
const BLOCKS = ['mandelbrot-tile', 'png-mosaic']

/** A sample job that needs no input, runs on any machine and renders an image. */
export function sampleRoutes(server: Routes, { coordinator, orders, people }: Service): void {
  const push = async (user: User, name: string): Promise<string> => {
    const directory = await readBlock(join(PACKAGE_ROOT, 'examples', name))
    const block = await withFilesStored(coordinator.content, user, directory)
    return `sha256:${(await coordinator.blocks.push({ ...block, register: false })).hash}`
  }
  server.post(
    '/sample',
    about('Run a sample job that renders an image', { response: JobReply }),
    async ({ user, keyId }) => {
      const [app = '', assembler = ''] = await Promise.all(BLOCKS.map(async name => await push(user, name)))
      const side = Array.from({ length: TILES }, (_, i) => i)
      const { order } = await orders.create(user, {
        name: `Sample: a picture in ${TILES ** 2} tiles`,
        app,
        partitioner: 'params',
        assembler,
        params: { partitioner: { grid: { x: side, y: side } }, app: { tiles: TILES, size: 640, iterations: 100 } },
        config: { allowWasm: true }
      })
      return jobReply(await orders.run(user, order.id, {}, people.accessCheck({ user, keyId })))
    }
  )
}
