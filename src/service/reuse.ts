import type { JobAccess } from '../coordinator/access/jobs.ts'
import { isRemote } from '../model/address.ts'
import type { BlockKind } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'
import type { EngineChoice, JobSpec } from '../model/job.ts'
import { jobFinal } from '../model/states.ts'
import type { JobList } from './job-list.ts'
import type { User } from './records.ts'
import type { OrderChange, Params } from './stored-order.ts'
import { specWithSettings } from '../coordinator/job-settings.ts'
import { pick } from '../util/pick.ts'

/**
 * Returns the id of the job that a new one is to reuse.
 * @throws NS_E_JOB_UNKNOWN, NS_E_FORBIDDEN for a job that an administrator sees but does not own, NS_E_JOB_STATE
 */
export function reusedJobId(list: JobList, user: User, name: string): string {
  const { order, job } = list.get(user, name)
  if (order.user !== user.id)
    throw new NightshiftError('NS_E_FORBIDDEN', `job ${order.id} belongs to ${order.user}`, {
      remedy: 'a job can reuse only jobs of the same user'
    })
  if (job !== undefined && job.isCommandJob !== true) return order.id
  throw new NightshiftError('NS_E_JOB_STATE', `job ${order.id} has no results of chunks to reuse`, {
    remedy: 'name a job of "job run"; a "map" skips finished commands with --resume'
  })
}

/**
 * A request that names a job to reuse, but no app or template, repeats that job with the changes that it gives. The
 * destination is not repeated, as that would overwrite the earlier output.
 */
export function withReusedJob(jobs: JobAccess, list: JobList, user: User, wanted: OrderChange): OrderChange {
  if (wanted.reuse === undefined || (wanted.app ?? wanted.templateId) !== undefined) return wanted
  const id = reusedJobId(list, user, wanted.reuse)
  const { spec } = jobs.submitted(id)
  const blocks = {
    app: nameOf({ block: spec.app }),
    partitioner: nameOf(spec.partitioner),
    assembler: nameOf(spec.assembler)
  }
  const hasInput = (wanted.files?.[0] ?? wanted.dataSource ?? wanted.inputFrom) !== undefined
  const paramsOf = (kind: BlockKind): Params => {
    const inherited = (wanted[kind] ?? blocks[kind]) === blocks[kind] ? { ...spec.params[kind] } : {}
    // this parameter describes the earlier input
    if (hasInput && kind === 'partitioner' && blocks[kind] === 'code') delete inherited['tree']
    return { ...inherited, ...wanted.params?.[kind] }
  }
  const { direct, ...rest } = specWithSettings(spec, wanted.config ?? {}).config
  const config = { ...rest, ...(direct !== undefined && wanted.dataDestination !== undefined && { direct }) }
  const added = pick(config, ['compare', 'distrust'])
  // a number of replicas would override the confidence that is asked for now
  const { replicas: _, ...adaptive } = config
  return {
    name: spec.name,
    description: spec.description,
    ...blocks,
    ...wanted,
    ...(hasInput ? {} : inputOf(jobs, id, spec)),
    params: { partitioner: paramsOf('partitioner'), app: paramsOf('app'), assembler: paramsOf('assembler') },
    config: { ...(wanted.config?.['confidence'] === undefined ? config : adaptive), ...wanted.config, ...added }
  }
}

const nameOf = (engine: EngineChoice): string => ('builtin' in engine ? engine.builtin : `sha256:${engine.block.hash}`)

function inputOf(jobs: JobAccess, id: string, { inputFrom, dataSource, source }: JobSpec): OrderChange {
  if (inputFrom !== undefined) return { inputFrom }
  if (dataSource !== undefined && isRemote(dataSource)) return { dataSource }
  const record = jobs.record(id)
  const isThere = source.length === 0 ? dataSource === undefined : record !== undefined && !jobFinal(record)
  if (isThere) return { files: source }
  throw new NightshiftError('NS_E_BLOB_MISSING', `the input of job ${id} is no longer stored`, {
    remedy: 'give it again, with --input or as "files"'
  })
}
