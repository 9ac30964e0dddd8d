import type { RemoteFile } from '../../../data/sources/store-types.ts'
import { isBucket, MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import { errorView } from '../../../model/errors.ts'
import type { JobRecord } from '../../job-state.ts'
import type { JobPlan } from '../../reports/plan.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { acquireUserPermit } from '../user-permits.ts'
import { diskNeed, diskRefusal, wantsDirect } from './data-path.ts'

export interface PlannedInput {
  readonly files: readonly Pick<RemoteFile, 'size'>[]
  /** workers can read these objects themselves */
  readonly isSigned: boolean
}

/** Lists a job's bucket for a plan. Undefined if it has none, or that cannot be listed now. */
export async function listForPlan(
  io: CoordinatorIo,
  record: JobRecord,
  signal: AbortSignal
): Promise<PlannedInput | undefined> {
  const { dataSource, config } = record.spec
  if (!isBucket(dataSource)) return undefined
  const release = await acquireUserPermit(io, `plan listing ${record.user}`, 1, signal)
  try {
    const { store } = await io.openPlace(record, dataSource)
    const files = (await store.list(signal)).map(({ size }) => ({ size }))
    const isSigned = store.objects?.signer !== undefined && config.trust !== 'local'
    return files.length === 0 ? undefined : { files, isSigned }
  } catch {
    signal.throwIfAborted()
    return undefined
  } finally {
    release()
  }
}

/** Each object is read once for its hash. Where workers read the bucket, each run reads it again. */
export async function planEgress(
  io: CoordinatorIo,
  record: JobRecord,
  { files, isSigned }: PlannedInput,
  executions: JobPlan['executions']
): Promise<NonNullable<JobPlan['egress']>> {
  const need = await diskNeed(io, record, files)
  const isDirect = wantsDirect(record, files, need)
  const minBytes = record.spec.reuse === undefined ? (isSigned ? MIN_SIGNED_BYTES : Infinity) : 0
  const perRun = isDirect ? files.reduce((sum, { size = 0 }) => sum + (size >= minBytes ? size : 0), 0) : 0
  const bytes = (runs: number): number => Math.round(need.inputBytes + perRun * Math.max(1, runs))
  const refusal = diskRefusal(record, need, isDirect)
  return {
    isDirect,
    inputBytes: need.inputBytes,
    bytes: { low: bytes(executions.low), typical: bytes(executions.typical), high: bytes(executions.high) },
    ...(refusal && { refusal: errorView(refusal) })
  }
}
