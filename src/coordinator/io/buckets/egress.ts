import type { RemoteFile } from '../../../data/sources/store-types.ts'
import { isRemote } from '../../../model/address.ts'
import { MIN_SIGNED_BYTES } from '../../../model/direct.ts'
import { asNightshiftError, errorMessage, errorView, NightshiftError } from '../../../model/errors.ts'
import { checkResultNames } from '../../../model/result-names.ts'
import type { JobRecord } from '../../job-state.ts'
import type { JobPlan } from '../../reports/plan.ts'
import type { CoordinatorIo } from '../coordinator-io.ts'
import { type RequestRunner, Destination } from '../destination.ts'
import { listInput } from '../list-input.ts'
import { acquireUserPermit } from '../user-permits.ts'
import { diskNeed, diskRefusal, wantsDirect } from './data-path.ts'

export interface PlannedInput {
  /** empty if the listing has failed */
  readonly files: readonly Pick<RemoteFile, 'path' | 'size'>[]
  readonly isInBucket?: boolean
  /** workers can read these objects themselves */
  readonly isSigned?: boolean
}

const once: RequestRunner = async (work, { code, what }) =>
  await work().catch((cause: unknown) => {
    if (cause instanceof NightshiftError) throw cause
    throw new NightshiftError(code, `${what}: ${errorMessage(cause)}`, { remedy: 'check that its server is up', cause })
  })

/** Looks at the remote input and the destination of a plan, as its job would at the start. */
export async function surveyPlaces(
  io: CoordinatorIo,
  record: JobRecord,
  signal: AbortSignal
): Promise<{ readonly input?: PlannedInput } & Pick<JobPlan, 'warnings' | 'refusal'>> {
  const { dataSource, inputFrom, source, config } = record.spec
  const place = dataSource !== undefined && isRemote(dataSource) ? dataSource : undefined
  const earlier = io.state.jobs.get(inputFrom ?? '')?.record
  let input: PlannedInput | undefined = place && { files: [] }
  const warnings: string[] = []
  const release = await acquireUserPermit(io, `plan listing ${record.user}`, 1, signal)
  try {
    const destination = await Destination.open(io, record, signal, once)
    if (place !== undefined) {
      const opened = await io.openPlace(record, place)
      const listed = await listInput(record, opened, destination, { signal, attempt: once })
      const { objects } = opened.store
      const isSigned = objects?.signer !== undefined && config.trust !== 'local'
      input = { files: listed.files, isInBucket: objects !== undefined, isSigned }
      warnings.push(...(listed.warnings ?? []))
    } else if (earlier !== undefined) {
      checkResultNames(record.spec, source)
      await destination?.protectOutputOf(earlier, source)
    }
    warnings.push(...((await destination?.check()) ?? []))
    return { input, ...(warnings.length > 0 && { warnings }) }
  } catch (error) {
    signal.throwIfAborted()
    return { input, refusal: errorView(asNightshiftError(error)) }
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
  const minBytes = record.spec.reuse === undefined ? (isSigned === true ? MIN_SIGNED_BYTES : Infinity) : 0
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
