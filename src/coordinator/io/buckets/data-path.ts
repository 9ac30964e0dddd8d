// Decides from a listing whether a job's data is copied to the coordinator or stays in its buckets.
import { isRemote } from '../../../model/address.ts'
import { hasProvisionalKey } from '../../../model/pending-hash.ts'
import { AccessDenied, UnsupportedRequest } from '../../../data/sources/store-types.ts'
import { STAGING_DIR, isPassthrough, type SignedWriters, whyNotDirect } from '../../../model/direct.ts'
import { NightshiftError } from '../../../model/errors.ts'
import { jobFinal } from '../../../model/states.ts'
import { formatBytes } from '../../../util/format.ts'
import type { JobRecord } from '../../job-state.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { Staging } from './staging.ts'

export interface DataPath {
  readonly direct?: { readonly writers: SignedWriters }
  /** tells the user why the job takes another path than was asked for */
  readonly notice?: string
}

type Sized = readonly { readonly path: string; readonly size?: number }[]

/** Partitioners whose chunks are a second copy of the input. */
const COPYING: readonly string[] = ['rows', 'lines', 'bytes']
/** A window must hold the next chunk, and the input and two copies of the result of a chunk that is audited. */
const WINDOW_OBJECTS = 4

export interface DiskNeed {
  readonly inputBytes: number
  /** with the whole input stored here, apart from what another job has stored, and with only a window of it */
  readonly copiedBytes: number
  readonly windowBytes: number
  readonly freeBytes: number
}

/** What a job needs at least. Nothing is known of its results yet. */
export async function diskNeed(io: CoordinatorIo, { spec }: JobRecord, files: Sized): Promise<DiskNeed> {
  const inputBytes = files.reduce((sum, { size = 0 }) => sum + size, 0)
  const largest = files.reduce((max, { size = 0 }) => Math.max(max, size), 0)
  const isCopied = 'builtin' in spec.partitioner && COPYING.includes(spec.partitioner.builtin)
  // an upload is deleted once it has been split
  const copies = isCopied && spec.dataSource !== undefined && isRemote(spec.dataSource) ? 2 : 1
  let freeBytes = Math.max(0, await io.reserve.spareBytes())
  // Contents are not known yet. Another address or pattern gives an object another directory, but not another name.
  const likenessOf = ({ path, size }: Sized[number]): string => `${size} ${path.slice(path.lastIndexOf('/') + 1)}`
  const stored = new Set<string>()
  for (const { record } of io.state.jobs.values()) {
    if (record.direct !== undefined) continue
    // kept results give way when the disk fills, unless they are also the output
    if (record.state === 'COMPLETED' && !isPassthrough(record.spec.assembler)) freeBytes += record.keptBytes ?? 0
    if (jobFinal(record) || copies * inputBytes <= freeBytes) continue
    for (const file of record.spec.source) if (!hasProvisionalKey(file)) stored.add(likenessOf(file))
  }
  const storedBytes = files.reduce((sum, file) => sum + (stored.delete(likenessOf(file)) ? (file.size ?? 0) : 0), 0)
  const windowBytes = Math.min(inputBytes, WINDOW_OBJECTS * largest)
  return { inputBytes, copiedBytes: copies * (inputBytes - storedBytes), windowBytes, freeBytes }
}

/** Whether a job is to run directly, if its destination allows that. */
export function wantsDirect({ spec }: JobRecord, files: Sized, { copiedBytes, freeBytes }: DiskNeed): boolean {
  if (whyNotDirect(spec) !== undefined || files.some(({ size }) => size === undefined)) return false
  return spec.config.direct ?? copiedBytes > freeBytes
}

/**
 * @param files those that are not stored here
 * @throws NS_E_DISK if the job fits neither way
 */
export async function chooseDataPath(
  io: CoordinatorIo,
  record: JobRecord,
  files: Sized,
  signal: AbortSignal
): Promise<DataPath> {
  const need = await diskNeed(io, record, files)
  const isAsked = record.spec.config.direct === true
  let obstacle = files.some(({ size }) => size === undefined) ? 'the size of some objects is not known' : undefined
  if (wantsDirect(record, files, need)) {
    const refusal = diskRefusal(record, need, true)
    if (refusal !== undefined) throw refusal
    try {
      const { writers, isRetained } = await new Staging(io, record).probe(signal)
      const direct = { writers }
      if (isAsked) return isRetained ? { direct, notice: `--direct was used, although ${RETAINED}` } : { direct }
      const notice =
        `--direct was chosen for this job, because ${shortage(need)}; ` +
        `its results wait in ${STAGING_DIR}/ in the destination`
      if (!isRetained) return { direct, notice }
      obstacle = `you must ask, because ${RETAINED}`
    } catch (error) {
      if (error instanceof UnsupportedRequest) obstacle = `its server must be able to copy objects (${error.message})`
      else if (error instanceof AccessDenied)
        obstacle = `its secret must be allowed to list, read, write and delete in the destination (${error.message})`
      else throw error
    }
  }
  const refusal = diskRefusal(record, need, false, obstacle)
  if (refusal !== undefined) throw refusal
  return isAsked ? { notice: `--direct was not used, and all data passes through the coordinator: ${obstacle}` } : {}
}

const RETAINED =
  'the destination has a retention: a second copy of each result stays there, and is billed, until it ends'

const shortage = ({ inputBytes, copiedBytes, freeBytes }: DiskNeed): string =>
  `its input of ${formatBytes(inputBytes)} needs at least ${formatBytes(copiedBytes)} on the coordinator's disk, ` +
  `where ${formatBytes(freeBytes)} are free`

/** Why a job does not fit; undefined if it may. */
export function diskRefusal(
  { spec }: JobRecord,
  need: DiskNeed,
  isDirect: boolean,
  obstacle?: string
): NightshiftError | undefined {
  const { copiedBytes, windowBytes, freeBytes } = need
  if ((isDirect ? windowBytes : copiedBytes) <= freeBytes) return undefined
  if (isDirect)
    return new NightshiftError(
      'NS_E_DISK',
      `the job's largest objects need ${formatBytes(windowBytes)} on the coordinator's disk, ` +
        `where ${formatBytes(freeBytes)} are free`,
      { remedy: 'free some space there, or split those objects' }
    )
  const lacking = whyNotDirect(spec)
  const direct =
    lacking === undefined ? (obstacle === undefined ? '' : `; for that ${obstacle}`) : `; that needs ${lacking}`
  return new NightshiftError('NS_E_DISK', `the job does not fit: ${shortage(need)}`, {
    remedy: `free some space there, run it in parts, or leave the data in its buckets with --direct${direct}`
  })
}
