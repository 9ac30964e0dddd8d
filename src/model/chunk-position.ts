import type { Block } from './block.ts'
import { type EngineChoice, isBuiltin } from './job.ts'

interface Placement {
  readonly app: Block
  /** absent in a local test */
  readonly partitioner?: EngineChoice
}

/**
 * Whether the app gets no chunk number or count, so that a result holds wherever its chunk is in a job. The copies of
 * `replicate` differ only in their position: without it they would all be the same sample.
 */
export function ignoresPosition({ app, partitioner }: Placement): boolean {
  return app.manifest.ignores_position === true && !isBuiltin(partitioner, 'replicate')
}
