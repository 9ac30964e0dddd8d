/** Bounds for everything that other nodes send. */
export const LIMITS = {
  /** larger control frames are rejected unread */
  frameBytes: 256 * 1024,
  /** messages in one frame */
  frameMessages: 2048,
  /** larger content travels as a blob instead of inside a message */
  inlineBytes: 8 * 1024,
  /** of a result that travel inside its reveal: a coordinator can ask for thousands of results at once */
  inlineFiles: 32,
  /** waiting to be sent to one peer */
  controlQueueBytes: 8 * 1024 * 1024,
  /** one piece of a blob transfer */
  blobPieceBytes: 1024 * 1024,
  blobPiecesInFlight: 4,
  reasonChars: 2000,
  /** a task specification */
  specBytes: 4 * 1024 * 1024,
  /** of one task */
  resultFiles: 100_000,
  /** in all paths of one task's result together: a coordinator holds them in memory until the result counts */
  resultPathChars: 8 * 1024 * 1024,
  /** of one task */
  resultBytes: 2 * 1024 ** 3,
  /** log text of one attempt for the coordinator, each of stdout and stderr */
  attemptLogBytes: 64 * 1024,
  /** programs that an app needs of a machine, and modules of its Python, each */
  tools: 64,
  /** all secrets of one app; a system takes less than 128 KiB in one variable */
  secretBytes: 96 * 1024,
  memberJobRate: { perSecond: 1 / 4, atOnce: 20_000 },
  unearnedLeaseRate: { perSecond: 0.1, atOnce: 4096 },
  chunksPerJob: 1_000_000,
  /** in the input of a sandbox, and in the output of a job: each takes room, and a few names can have millions */
  folders: 1_000_000,
  /** one file that is uploaded, or one input file of a job */
  inputBytes: 1024 ** 4
} as const
