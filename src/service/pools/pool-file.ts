// Pools are files rather than database records, so that `down` can cancel the allocations of a crashed coordinator.
import { existsSync } from 'node:fs'
import { mkdir, readdir } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { readStateFile } from '../../fs/read-file.ts'
import { replaceFile } from '../../fs/replace-file.ts'
import { errorMessage, NightshiftError } from '../../model/errors.ts'
import { AllocatorStateSchema, PoolEnvironmentSchema, PoolSettingsSchema } from '../../model/pool.ts'
import { deadline } from '../../util/deadline.ts'
import { tryParseJson } from '../../util/json.ts'
import { SlurmClient } from './slurm.ts'

/** Well within the time that `down` gives a coordinator to stop. */
const RELEASE_TIMEOUT_MS = 15_000

/** Later releases must read these files: add only optional fields. */
const PoolRecordSchema = Type.Object({
  /** of all its Slurm jobs; has a random part */
  jobName: Type.String({ pattern: '^nightshift-[\\w-]+$' }),
  settings: PoolSettingsSchema,
  env: PoolEnvironmentSchema,
  tokenId: Type.String(),
  allocator: AllocatorStateSchema
})
export type PoolRecord = Static<typeof PoolRecordSchema>

export function poolsDirectory(dataDir: string): string {
  return resolve(dataDir, 'pools')
}

export function poolFile(dataDir: string, { jobName }: PoolRecord): string {
  return join(poolsDirectory(dataDir), `${jobName}.json`)
}

export async function writePool(dataDir: string, record: PoolRecord): Promise<void> {
  const [file, text] = [poolFile(dataDir, record), JSON.stringify(record)]
  await mkdir(dirname(file), { recursive: true, mode: 0o700 })
  await replaceFile(file, text)
}

/** @throws NS_E_DATA_CORRUPT */
export async function readPools(dataDir: string): Promise<PoolRecord[]> {
  const dir = poolsDirectory(dataDir)
  const names = existsSync(dir) ? (await readdir(dir)).filter(name => name.endsWith('.json')) : []
  return await Promise.all(
    names.sort().map(async name => {
      const record = tryParseJson(await readStateFile(join(dir, name)))
      if (Value.Check(PoolRecordSchema, record)) return record
      throw new NightshiftError('NS_E_DATA_CORRUPT', `${join(dir, name)} is corrupt`, {
        remedy: `remove it, run "scancel --name=${name.replace(/\.json$/, '')}", and add the pool again`
      })
    })
  )
}

/**
 * Cancels all allocations of a pool that no coordinator is managing.
 * @throws NS_E_POOL
 */
export async function releaseAllocations(dataDir: string, record: PoolRecord): Promise<void> {
  const { allocator, settings, jobName } = record
  if (allocator.allocations.length === 0 && allocator.inDoubtUntil === undefined) return
  await new SlurmClient(record, deadline(RELEASE_TIMEOUT_MS)).cancelAll().catch((error: unknown) => {
    throw new NightshiftError('NS_E_POOL', `pool ${settings.name} may still have allocations: ${errorMessage(error)}`, {
      remedy: `when Slurm answers again, run "nightshift down" or "scancel --name=${jobName}"`
    })
  })
  allocator.allocations = []
  await writePool(dataDir, record)
}
