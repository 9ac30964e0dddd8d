// A script that opens an existing job must be asking for that job. Otherwise its chunks would run under settings that
// it did not choose.
import { isDeepStrictEqual } from 'node:util'
import type { JobRecord } from '../coordinator/job-state.ts'
import { addressOf, kindOf } from '../model/address.ts'
import type { FileRef } from '../model/files.ts'
import type { Submission } from '../model/job.ts'
import { settingText } from '../model/job-history.ts'
import { JOB_SETTINGS, type SettingName } from '../model/job-settings.ts'
import { hasProvisionalKey } from '../model/pending-hash.ts'
import { type Order, submissionOf } from './stored-order.ts'

export interface OpenRequest {
  readonly order: Order
  /** the order with defaults, and with the names of blocks and jobs resolved */
  readonly submission: Submission
}

/** Describes how an existing job differs from a request for it, apart from its app. */
export function differencesFrom(job: JobRecord, existing: Order, wanted: OpenRequest): readonly string[] {
  return [
    ...differingParts(job, existing, wanted).map(part => `other ${part}`),
    ...differingSettings(job, existing, wanted)
  ]
}

function differingParts({ spec }: JobRecord, existing: Order, { order, submission }: OpenRequest): readonly string[] {
  const before = submissionOf(existing)
  const placeOf = (location: Submission['dataSource']) => location && (addressOf(location) ?? kindOf(location))
  const paramsOf = ({ params }: Order) => [{ ...params.partitioner }, { ...params.app }, { ...params.assembler }]
  const isSameEngine = (kind: 'partitioner' | 'assembler'): boolean => {
    const engine = spec[kind]
    if ('block' in engine) return submission[kind] === `sha256:${engine.block.hash}`
    return submission[kind] === engine.builtin || submission[kind] === existing[kind]
  }
  const isSame = {
    engines: (['partitioner', 'assembler'] as const).every(isSameEngine),
    parameters: isDeepStrictEqual(paramsOf(existing), paramsOf(order)),
    input:
      placeOf(before.dataSource) === placeOf(submission.dataSource) &&
      spec.inputFrom === submission.inputFrom &&
      ((spec.dataSource ?? spec.inputFrom) !== undefined || areSameFiles(spec.source, submission.source)),
    output: placeOf(before.dataDestination) === placeOf(submission.dataDestination),
    predecessors: isDeepStrictEqual(new Set(spec.after), new Set(submission.after))
  }
  return Object.entries(isSame).flatMap(([part, same]) => (same ? [] : part))
}

/** A large local file is hashed only while its job runs, so a request has just its size. */
function areSameFiles(stored: readonly FileRef[], wanted: readonly FileRef[]): boolean {
  const byPath = new Map(stored.map(file => [file.path, file]))
  const isStored = (file: FileRef): boolean => {
    const other = byPath.get(file.path)
    if (other?.size !== file.size) return false
    return other.sha256 === file.sha256 || hasProvisionalKey(file) || hasProvisionalKey(other)
  }
  return stored.length === wanted.length && wanted.every(isStored)
}

/** A request may leave out what the job's own request left out, and what `job update` has changed since. */
function differingSettings({ spec, history = [] }: JobRecord, existing: Order, wanted: OpenRequest): readonly string[] {
  const updated = new Set(history.flatMap(({ changes = [] }) => changes.map(({ name }) => name)))
  return (Object.keys(JOB_SETTINGS) as SettingName[]).flatMap(name => {
    const [has, asked] = [spec.config[name], wanted.submission.config[name]]
    const isStated = wanted.order.config[name] !== undefined
    if (!isStated && (existing.config[name] === undefined || updated.has(name))) return []
    // the order has workers by the names that the user gave
    if (isDeepStrictEqual(asked, has) || isDeepStrictEqual(asked, existing.config[name] ?? has)) return []
    const text = (value: typeof has): string => (value === undefined ? 'unset' : settingText(value))
    return `${name} ${text(has)} instead of ${text(asked)}`
  })
}
