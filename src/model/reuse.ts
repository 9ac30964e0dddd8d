import { counted } from './labels.ts'

/** Why a chunk runs although its job reuses the results of another. */
export const REUSE_OBSTACLES = {
  INPUT_CHANGED: 'the input is new or has changed',
  POSITION_CHANGED: 'the number of the chunk or the count has changed, and the app sees both (see "ignores_position")',
  APP_CHANGED: 'the app or its image has changed',
  PARAMS_CHANGED: "the app's parameters have changed",
  SEED_CHANGED: 'the seed has changed',
  NOT_HERMETIC: 'the app uses the network or secrets, which may have changed',
  NO_RESULT: 'the earlier job has no accepted result',
  NOT_KEPT: 'the result is no longer stored',
  LESS_VERIFIED: 'the result was not verified as strictly as this job asks',
  HOST_CAUGHT: 'the result rests on a host that has failed a check',
  DISTRUSTED: 'the result rests on a worker that this job distrusts'
} as const
export type ReuseObstacle = keyof typeof REUSE_OBSTACLES

/** How many chunks run, by reason. */
export type ObstacleCounts = Readonly<Partial<Record<ReuseObstacle, number>>>

export interface ReuseView {
  /** the earlier job */
  readonly job: string
  /** results taken from it; absent while that is not known */
  readonly chunks?: number
  readonly notReused?: ObstacleCounts
}

/** A line on what is reused, and one for each reason why chunks run. */
export function reuseLines({ job, chunks, notReused = {} }: ReuseView): readonly string[] {
  if (chunks === undefined) return [`the results of job ${job} are matched once the input is partitioned`]
  const reasons = Object.entries(notReused).map(
    ([code, count]) => `${counted(count, 'chunk')} not reused: ${REUSE_OBSTACLES[code as ReuseObstacle]}`
  )
  return [`${counted(chunks, 'result')} reused from job ${job}`, ...reasons]
}
