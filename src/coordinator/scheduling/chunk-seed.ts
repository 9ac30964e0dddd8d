import { createHash } from 'node:crypto'
import type { JobSpec } from '../../model/job.ts'
import { ignoresPosition } from '../../model/chunk-position.ts'

interface Seeded {
  readonly seed: string
  readonly spec: Pick<JobSpec, 'app' | 'partitioner' | 'config' | 'reuse'>
}

/** What a job's `CHUNK_SEED`s derive from. Audits always use its own random seed, so a user cannot fix those. */
export function appSeedOf({ seed, spec: { config, reuse } }: Seeded): string {
  return config.seed === undefined ? (reuse?.seed ?? seed) : `seed ${config.seed}`
}

/** 32 bytes, the same for every run of a chunk. An app that ignores positions gets one for each distinct input. */
export function chunkSeed(job: Seeded, index: number, inputHash: string): Uint8Array<ArrayBuffer> {
  const chunk = ignoresPosition(job.spec) ? inputHash : index
  return Uint8Array.from(
    createHash('sha256')
      .update(`${appSeedOf(job)}/${chunk}`)
      .digest()
  )
}
