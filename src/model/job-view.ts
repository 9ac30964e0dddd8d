// A job as the API, the SDKs and the command line show it. The schema gives both the type and the OpenAPI document.

import { type Static, type TSchema, type TUnsafe, Type } from '@sinclair/typebox'
import type { AcceptedDifference, Dispute } from './comparison.ts'
import type { Coverage, VolunteerShare } from './coverage.ts'
import type { DirectView } from './direct.ts'
import type { HistoryEntry } from './job-history.ts'
import type { JobError, JobSettings, JobWarning } from './job.ts'
import type { LostTime } from './lost-time.ts'
import type { OpenJobView } from './open-job.ts'
import type { ChunkRange } from './partial-result.ts'
import type { Reason } from './reasons.ts'
import type { ReuseView } from './reuse.ts'
import type { BlobRef } from './services.ts'
import { JOB_STATES, type JobState } from './states.ts'
import type { JobDownload } from './download.ts'

const text = (description: string) => Type.String({ description })
const count = (description: string) => Type.Integer({ description })
const number = (description: string) => Type.Number({ description })
const flag = (description: string) => Type.Optional(Type.Literal(true, { description }))

function list<Item extends TSchema>(item: Item, description: string): TUnsafe<readonly Static<Item>[]> {
  return Type.Unsafe(Type.Array(item, { description }))
}

/** An object whose type another module defines. */
function part<T>(description: string): TUnsafe<T> {
  return Type.Unsafe(Type.Object({}, { additionalProperties: true, description }))
}

const Checks = Type.Object({
  batches: count('closed batches of single results'),
  audits: count('results of batches that were run again'),
  revoked: count('results that were revoked because another one of their worker was wrong'),
  comparisons: count('chunks with more than one result'),
  disagreements: count('comparisons in which the reference run agreed with none of several workers'),
  ownDiffered: Type.Optional(count("results of the owner's own machines that a reference run contradicted"))
})
export type JobChecks = Readonly<Static<typeof Checks>>

const Verification = Type.Object({
  confidence: number('percent: the share of correct results that the job promises in the long run'),
  isSampled: flag("only a sample of proven workers' results is checked"),
  trust: Type.String(),
  checks: Checks,
  coverage: Type.Optional(part<Coverage>('what was checked in this job; absent before any result')),
  differences: Type.Optional(list(part<Dispute>('a difference'), 'the latest results that differed by content')),
  tolerance: Type.Optional(Type.Number()),
  largestAccepted: Type.Optional(
    part<AcceptedDifference>('the largest difference between results that counted as equal')
  ),
  volunteers: Type.Optional(part<VolunteerShare>('how much volunteers did')),
  unverifiedParts: Type.Optional(
    list(Type.String(), 'files that are not compared, and differing parts of others that the comparator leaves out')
  ),
  unmatchedChecks: Type.Optional(list(Type.String(), 'the globs of `check` that no result has matched so far')),
  blindChunks: Type.Optional(count('chunks whose differing results the rules made equal to those of other chunks')),
  achieved: Type.Optional(
    number('long-run mean percentage of correct results, and no bound for this job; 0 for a non-deterministic app')
  ),
  plausibleOnly: flag("the app's checker cannot prove a result right, so there is no `achieved`"),
  overhead: number('executions per accepted result so far'),
  suspect: Type.Boolean({ description: 'two runs of one chunk on the coordinator differed' })
})

const Step = Type.Object(
  { bytes: Type.Number(), total: Type.Number(), bytesPerSecond: Type.Number() },
  { description: 'how much the coordinator has read while it fetches, partitions, assembles or delivers' }
)
export type StepView = Readonly<Static<typeof Step>>

const LeftOut = Type.Object(
  {
    count: Type.Integer(),
    ranges: list(
      Type.Unsafe<ChunkRange>(Type.Array(Type.Integer(), { minItems: 2, maxItems: 2 })),
      "the first of them; the job's partial results list all"
    )
  },
  { description: 'the chunks that it was finished without' }
)
export type LeftOutChunks = Readonly<Static<typeof LeftOut>>

export const JobViewSchema = Type.Object({
  isCommandJob: flag("a job of `map` on the owner's machines: its chunks are commands, and it stores no results"),
  id: Type.String(),
  user: text('who submitted it'),
  name: Type.String(),
  state: Type.Unsafe<JobState>(Type.String({ enum: JOB_STATES })),
  reason: Type.Optional(part<Reason>('why the job is stalled, or is still SUBMITTED')),
  isPaused: flag('it starts nothing until it is resumed, and is STALLED where it would be RUNNING'),
  canRetry: flag('it has ended, and `job retry` can continue it'),
  settings: Type.Optional(part<JobSettings>('the current values of what `job update` can change')),
  history: Type.Optional(list(part<HistoryEntry>('an action'), 'what users have done to it, oldest first')),
  after: Type.Optional(list(Type.String(), 'ids of the jobs that it follows')),
  inputFrom: Type.Optional(text('the one of them whose output is its input')),
  reuse: Type.Optional(part<ReuseView>('the results that it took over from another job')),
  open: Type.Optional(part<OpenJobView>('for a job that takes further chunks')),
  found: Type.Optional(count('the chunk whose result `--until` has found')),
  leftOut: Type.Optional(LeftOut),
  earlierApps: Type.Optional(list(Type.String(), 'the apps that `app` has replaced, oldest first')),
  direct: Type.Optional(part<DirectView>('its data stays in its buckets; `writers` may write to the destination')),
  error: Type.Optional(part<JobError>('why it has failed')),
  createdAt: number('milliseconds since 1970, like the other times'),
  endedAt: Type.Optional(Type.Number()),
  removedAt: Type.Optional(number('when the job and its output are removed automatically')),
  bytes: Type.Optional(count('disk usage; only on request')),
  app: Type.String(),
  partitioner: Type.String(),
  assembler: Type.String(),
  priority: Type.Number(),
  gpus: Type.Optional(number('GPUs for each task; below 1, its share of one')),
  replicas: Type.Optional(count('independent results that must agree, where the job fixed their number')),
  verification: Verification,
  warnings: list(Type.String(), 'what its owner should know'),
  warningDetails: Type.Optional(list(part<JobWarning>('a warning'), 'those that are urgent or suggest a command')),
  lost: Type.Optional(list(part<LostTime>('a cause'), 'running time that had to be repeated, largest first')),
  chunks: Type.Object({ total: Type.Integer(), done: Type.Integer(), failed: Type.Integer(), active: Type.Integer() }),
  rate: number('recently decided chunks per second'),
  etaMs: Type.Optional(number('time until the last result, rounded up; absent while it is not known')),
  step: Type.Optional(Step),
  downloads: Type.Optional(list(part<JobDownload>('a download'), 'the images and assets that workers are fetching')),
  assets: Type.Optional(
    Type.Record(Type.String(), Type.Object({ label: Type.String(), version: Type.String(), bytes: Type.Integer() }), {
      description: 'the versions that its app has, by slot'
    })
  ),
  cost: text('ByteChips spent and owed so far'),
  ownWork: text("nominal price of own workers' free work, in ByteChips"),
  budget: Type.String(),
  executions: count('attempts so far, with all replicas and retries'),
  disputes: Type.Integer(),
  referenceRuns: Type.Integer(),
  strikes: Type.Integer(),
  outputs: Type.Integer(),
  receipt: Type.Optional(part<BlobRef>('once the job has ended and the receipt is written'))
})
export type JobView = Readonly<Static<typeof JobViewSchema>>
