export type { Address } from './sdk/client/connect.ts'
export { connect } from './sdk/client/connect.ts'
export { type ChunkOutcome, JobHandle as Job } from './sdk/client/job.ts'
export { ResultFile } from './sdk/client/result-file.ts'
export { OpenJob } from './sdk/client/open-job.ts'
export { Nightshift } from './sdk/client/nightshift.ts'
export type { RunRequest } from './sdk/jobs/run-request.ts'
export type { MapRequest, MapResult, MapSummary } from './commands/client/map.ts'
export type { AssetView } from './model/asset.ts'
export type { ErrorCode } from './model/errors.ts'
export { NightshiftError } from './model/errors.ts'
export type { JobSettings } from './model/job.ts'
export type { JobView } from './model/job-view.ts'
export type { PartialResult } from './model/partial-result.ts'
export type { JobRequest } from './sdk/client/jobs-api.ts'
export { startEmbeddedCoordinator as startCoordinator, startEmbeddedWorker as startWorker } from './embed/start.ts'
export type {
  EmbeddedCoordinator as ServedCoordinator,
  EmbeddedWorker as WorkerNode,
  EmbeddedWorkerOptions as WorkerOptions,
  ServedOptions
} from './embed/types.ts'
export { createLogger, type Logger } from './util/logger.ts'
