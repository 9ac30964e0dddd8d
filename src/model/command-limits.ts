// Apart from the schemas, which a client does not load.

export const COMMAND_LIMITS = {
  /** commands in one request */
  batch: 5000,
  /** bytes of one request */
  requestBytes: 32 * 1024 * 1024,
  /** commands of one job that run at a time */
  parallel: 512,
  writableDirectories: 64,
  snapshotPaths: 100_000,
  /** larger content travels as a blob */
  inlineBytes: 64 * 1024
} as const
