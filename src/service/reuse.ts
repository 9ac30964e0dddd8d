import type { JobAccess } from '../coordinator/access/jobs.ts'
import { withDefaults } from '../data/blocks/request-defaults.ts'
import { isRemote } from '../model/address.ts'
import { NightshiftError } from '../model/errors.ts'
import type { EngineChoice, JobSpec } from '../model/job.ts'
import { jobFinal } from '../model/states.ts'
import type { JobList } from './job-list.ts'
import type { User } from './records.ts'
import type { OrderChange } from './stored-order.ts'
import { specWithSettings } from '../coordinator/job-settings.ts'
import { pick } from '../util/pick.ts'
import { pinnedChoices } from '../model/asset.ts'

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
  const hasInput = (wanted.files?.[0] ?? wanted.dataSource ?? wanted.inputFrom) !== undefined
  const partitioner = nameOf(spec.partitioner)
  const partitionerParams = { ...spec.params.partitioner }
  // this parameter describes the earlier input
  if (hasInput && partitioner === 'code') delete partitionerParams['tree']
  const {
    direct,
    overwrite: _all,
    overwriteInput: _input,
    ...settings
  } = specWithSettings(spec, wanted.config ?? {}).config
  // earlier releases stored a confidence that nobody had asked for
  if (list.get(user, id).order.config['confidence'] === undefined) delete settings.confidence
  const request = withDefaults(wanted, {
    name: spec.name,
    description: spec.description,
    app: nameOf({ block: spec.app }),
    partitioner,
    assembler: nameOf(spec.assembler),
    params: { ...spec.params, partitioner: partitionerParams },
    config: { ...settings, ...(direct !== undefined && wanted.dataDestination !== undefined && { direct }) }
  })
  return {
    ...request,
    ...(spec.app.assets && { assets: { ...pinnedChoices(spec.app.assets), ...wanted.assets } }),
    ...(hasInput ? {} : inputOf(jobs, id, spec)),
    // these add to the earlier job's rules
    config: { ...request.config, ...pick(settings, ['compare', 'distrust']) }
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
