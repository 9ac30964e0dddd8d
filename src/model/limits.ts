/**
 * The table of limits. It is in the lowest layer because schemas need it; src/util/limits/ has the mechanisms.
 *
 * docs/limits.md is generated from this file. A line comment starts a section, each entry's comment reads
 * "what | scope | what happens beyond it", and the suffix of its name gives the unit.
 */
export const LIMITS = {
  // Commands (`map`)
  /** Input lines, rows, blocks or combinations | call | `NS_E_TOO_LARGE` */
  mapInputs: 1_000_000,
  /** File of input values | file | `NS_E_TOO_LARGE` */
  mapListBytes: 256 * 1024 ** 2,
  /** Argument or shell line (Linux's limit) | command | `NS_E_TOO_LARGE` */
  argumentBytes: 128 * 1024 - 1,
  /** Concurrent commands (`--jobs`) | job | Rejected */
  parallelCommands: 512,
  /** Writable directories | job | Rejected */
  writableDirectories: 64,
  /** Project size, without inputs | job | The project is not sent to other machines */
  snapshotBytes: 1024 ** 3,
  /** Project files, without inputs | job | The project is not sent to other machines */
  snapshotPaths: 100_000,
  /** Project files that change while it runs | Python executor | Calls run on the caller's machine only */
  withdrawnFiles: 1000,
  /** Commands searched for a Python interpreter | job | Later ones are assumed to use the same */
  pythonScannedCommands: 1000,
  /** Python files searched for imports | job | The rest is not searched */
  pythonScannedFiles: 5000,
  /** Installing Python packages | environment | The machine is left out */
  pythonBuildMs: 3_600_000,
  /** Cached Python environments | worker | The least recently used one is removed */
  pythonEnvironments: 8,
  /** Size of cached Python environments, and of their downloads | worker | The least recently used one is removed */
  pythonCacheBytes: 20 * 1024 ** 3,
  /** Changed paths | command | The command fails */
  changedPaths: 500_000,
  /** Output returned by the SDK's `map` | command | `NS_E_TOO_LARGE` */
  sdkOutputBytes: 64 * 1024 ** 2,

  // Jobs and apps
  /** Input file or upload | file | `NS_E_TOO_LARGE` */
  inputBytes: 1024 ** 4,
  /** Files in a directory or bucket | input | Rejected */
  inputFiles: 100_000,
  /** Predecessors (`--after`) | job | Rejected */
  predecessors: 100,
  /** Chunks | job | Rejected */
  chunksPerJob: 1_000_000,
  /** Chunks over its life; the limit above applies to those that it still holds | open job | `NS_E_TOO_LARGE` */
  chunksPerOpenJob: 1_000_000_000,
  /** Chunks added at once | call | Rejected */
  addedChunks: 10_000,
  /** Key of a chunk | chunk | Rejected */
  chunkKeyChars: 255,
  /** Consumed results that are kept, and can still be revoked | open job | The oldest are released */
  consumedResults: 10_000,
  /** Directories | task input or job output | `NS_E_TOO_LARGE` */
  directories: 1_000_000,
  /** Size of an asset | version | `NS_E_TOO_LARGE` */
  assetBytes: 256 * 1024 ** 3,
  /** Files of an asset | version | `NS_E_TOO_LARGE` */
  assetFiles: 10_000,
  /** Listing of an asset, with its paths and hashes | version | `NS_E_TOO_LARGE` */
  assetListingBytes: 8 * 1024 ** 2,
  /** Assets | app | Rejected */
  assetsPerApp: 16,
  /** Versions of assets, including unfinished pushes | user | `NS_E_TOO_LARGE` */
  assetVersions: 1000,
  /** Listings of all versions | user | `NS_E_TOO_LARGE` */
  userListingBytes: 64 * 1024 ** 2,
  /** Idle time of a version that has no name, or whose name has moved on | coordinator | Deleted */
  unnamedAssetIdleMs: 86_400_000,
  /** Idle time of a layer, or of the models that a script has made | build cache | Deleted */
  buildCacheIdleMs: 30 * 86_400_000,
  /** Idle time of an asset | worker | Deleted */
  workerAssetIdleMs: 7 * 86_400_000,
  /** Task specification | task | `NS_E_TOO_LARGE` */
  specBytes: 4 * 1024 * 1024,
  /** Path in an app, input or result | file | Rejected */
  pathChars: 1024,
  /** Name in such a path | file | Rejected */
  fileNameBytes: 255,
  /** Parameters as JSON | block | `NS_E_PARAMS_INVALID` */
  paramsChars: 1024 * 1024,
  /** Parameter schema | block | `NS_E_BLOCK_INVALID` */
  paramsSchemaChars: 256 * 1024,
  /** Definition as JSON, without the file list | job | `NS_E_TOO_LARGE` */
  jobChars: 4 * 1024 * 1024,
  /** Replaced apps, which the receipt lists | job | `NS_E_JOB_STATE` */
  appsPerJob: 1000,
  /** Changes of limits or verification | job | `NS_E_CONFIG` */
  jobRevisions: 100,
  /** App files | app | `NS_E_TOO_LARGE` */
  appFiles: 10_000,
  /** App size | app | `NS_E_TOO_LARGE` */
  appBytes: 512 * 1024 * 1024,
  /** Required programs, and required Python modules | app | Rejected */
  tools: 64,
  /** Secrets, which must fit in environment variables | app | `NS_E_TOO_LARGE` */
  secretBytes: 96 * 1024,
  /** Processes | container | The task cannot run more */
  containerProcesses: 256,
  /** Workers | local cluster | Rejected */
  localWorkers: 100,
  /** Disk space kept free for the database | node | New content is rejected */
  diskReserveBytes: 256 * 1024 * 1024,

  // Data formats
  /** Line or table record | record | Rejected */
  recordBytes: 16 * 1024 * 1024,
  /** Workbook, compressed or not | file | `NS_E_TOO_LARGE` */
  workbookMiB: 256,
  /** Decompressed size allowed at any ratio | file | The ratio limit applies */
  freeExpansionBytes: 256 * 1024 ** 2,
  /** Compression ratio | file | `NS_E_TOO_LARGE` */
  expansionRatio: 500,
  /** Decompressed log input | job | `NS_E_TOO_LARGE` */
  logSpoolGiB: 16,

  // Results
  /** Result size | task | The task fails */
  resultBytes: 2 * 1024 ** 3,
  /** Result files | task | The task fails */
  resultFiles: 100_000,
  /** Total length of result paths, which stay in memory until verified | task | The task fails */
  resultPathChars: 8 * 1024 * 1024,
  /** Checkpoint, unless the app sets another limit | task | It is not saved */
  checkpointBytes: 2 * 1024 ** 3,
  /** Checkpoint of a WebAssembly app | task | It is not saved */
  wasmCheckpointBytes: 64 * 1024 ** 2,
  /** Files and directories of a checkpoint | task | It is not saved */
  checkpointFiles: 100_000,
  /** Stdout and stderr, each | attempt | Truncated */
  attemptLogBytes: 64 * 1024,
  /** Log | job | Later lines are dropped */
  jobLogChars: 256 * 1024 * 1024,
  /** List of result files | task | The result is rejected */
  resultListBytes: 64 * 1024 * 1024,
  /** Result lists waiting to be read | host | The list is requested again later */
  queuedResultListBytes: 1024 ** 3,
  /** Files of unverified results; a host gets half per user | coordinator | Long lists wait */
  unverifiedFiles: 2_000_000,

  // Images and archives
  /** Manifest, index or config | document | `NS_E_IMAGE` */
  imageDocumentBytes: 4 * 1024 * 1024,
  /** Files in all layers | image | `NS_E_IMAGE` */
  imageFiles: 2_000_000,
  /** Directories | image | `NS_E_IMAGE` */
  imageDirectories: 500_000,
  /** Directory depth | image | `NS_E_IMAGE` */
  imageDepth: 256,
  /** Total length of paths, which stay in memory | image | `NS_E_IMAGE` */
  imagePathChars: 128 * 1024 * 1024,
  /** Path resolution steps, which symlinks multiply | image | `NS_E_IMAGE` */
  imageResolutionSteps: 20_000_000,
  /** Files | layer | `NS_E_IMAGE` */
  layerFiles: 1_000_000,
  /** Total size of paths and link targets, which stay in memory | layer | `NS_E_IMAGE` */
  layerTotalPathBytes: 128 * 1024 * 1024,
  /** Path or symlink target | layer entry | `NS_E_IMAGE` */
  layerPathBytes: 4096,
  /** File name | layer entry | `NS_E_IMAGE` */
  layerNameBytes: 255,
  /** Headers, including long names and PAX attributes | layer entry | `NS_E_IMAGE` */
  layerHeaderBytes: 16 * 1024 * 1024,
  /** Path for a container engine, which prepends its own directory | untrusted image | `NS_E_IMAGE` */
  enginePathBytes: 2048,
  /** Components of a symlink target for a container engine | untrusted image | `NS_E_IMAGE` */
  engineSymlinkComponents: 100,
  /** Sum of squared path depths; an engine resolves paths outside any cgroup | untrusted image | `NS_E_IMAGE` */
  engineSquaredDepths: 1_000_000_000,
  /** Environment variables, labels and volumes | image | Rejected */
  imageSettings: 2000,
  /** Runtime settings as JSON | image | Rejected */
  imageSettingsChars: 512 * 1024,
  /** Declared volumes | image | The task fails */
  imageVolumes: 16,
  /** Memory for unpacking images, at most half the heap | node | The largest fails with `NS_E_IMAGE` */
  imageMemoryBytes: 1024 ** 3,
  /** Entries of a saved image | archive | `NS_E_IMAGE` */
  imageArchiveEntries: 4096,
  /** App archive, as base64 | request | Rejected */
  appArchiveBytes: 96 * 1024 * 1024,
  /** Path in a tar archive | entry | The archive is rejected */
  tarPathChars: 4096,
  /** Extended tar headers | entry | The archive is rejected */
  tarHeaderBytes: 2 * 1024 * 1024,

  // HTTP API
  /** Connections, at most 1/8 of the open-file limit | server | The oldest unauthenticated one is closed */
  apiConnections: 512,
  /** Connections of one user | server | That user's oldest is closed */
  apiUserShare: 1 / 2,
  /** Authenticated connections | server | The user with most loses the oldest */
  apiAuthenticatedShare: 7 / 8,
  /** Requests per minute, except with the local token | user | HTTP 429 */
  requestsPerMinute: 6000,
  /** Unauthenticated requests per minute | IP address | HTTP 429 */
  anonymousRequestsPerMinute: 120,
  /** Concurrent reads, and concurrent writes | member | Queued */
  concurrentRequests: 8,
  /** Requests in one queue | user | `NS_E_TOO_OFTEN` */
  queuedRequests: 256,
  /** Headers | request | `NS_E_TOO_LARGE` */
  requestHeaders: 500,
  /** JSON body | request | Rejected */
  bodyBytes: 256 * 1024,
  /** Files of up to 16 KiB in one batch of content | request | Rejected */
  batchedFiles: 100,
  /** JSON body on routes that take file lists | request | Rejected */
  largeBodyBytes: 32 * 1024 * 1024,
  /** JSON values | request | `NS_E_TOO_LARGE` */
  bodyValues: 500_000,
  /** Keys of one JSON object, which is copied many times | request | `NS_E_TOO_LARGE` */
  bodyObjectKeys: 20_000,
  /** Unauthenticated body | request | Rejected */
  anonymousBodyBytes: 16 * 1024,
  /** Submitted commands | request | Rejected */
  commandBatch: 5000,
  /** Body on command routes | request | Rejected */
  commandRequestBytes: 32 * 1024 * 1024,
  /** Estimated client memory for a response | response | `NS_E_TOO_LARGE` */
  responseBytes: 128 * 1024 ** 2,
  /** Estimated client memory for all pages of a list | list | `NS_E_TOO_LARGE` */
  listResponseBytes: 512 * 1024 ** 2,

  // Users and members
  /** Users | coordinator | `NS_E_TOO_LARGE` */
  users: 10_000,
  /** Valid API keys | user | `NS_E_TOO_LARGE` */
  apiKeys: 1000,
  /** Join tokens that are not revoked | coordinator | `NS_E_TOO_LARGE` */
  joinTokens: 1000,
  /** Valid invitations | coordinator | `NS_E_TOO_LARGE` */
  invitations: 1000,
  /** Age of a login code | code | `NS_E_INVITATION` */
  loginCodeMs: 600_000,
  /** Ephemeral workers, connected or not | coordinator | `NS_E_JOIN` */
  ephemeralWorkers: 20_000,
  /** Absence of an ephemeral worker without leases | worker | Removed from the machine list */
  ephemeralAbsenceMs: 60_000,
  /** Secrets | user | `NS_E_TOO_LARGE` */
  secrets: 100,
  /** Size without the secret key; a lookup reads all of a user's secrets | secret | `NS_E_TOO_LARGE` */
  storedSecretBytes: 32 * 1024,
  /** Dashboard sessions | user | An earlier one ends */
  sessions: 100,
  /** Sign-in links | user | An earlier one expires */
  signInLinks: 10,
  /** Coupons | coordinator | `NS_E_TOO_LARGE` */
  coupons: 100_000,
  /** Webhooks | user | `NS_E_TOO_LARGE` */
  webhooks: 20,
  /** Concurrent webhook deliveries | user | Queued */
  concurrentDeliveries: 4,
  /** Templates | user | `NS_E_TOO_LARGE` */
  templates: 10_000,
  /** Memory for templates | user | `NS_E_TOO_LARGE` */
  templateBytes: 16 * 1024 * 1024,
  /** Concurrent engine subprocesses | user | Queued */
  engineProcesses: 3,
  /** Concurrent plans; each can buffer a long input line | user | Queued */
  concurrentPlans: 2,
  /** Job receipts being written | user | Queued */
  concurrentReceipts: 4,
  /** Jobs not yet started | user | `NS_E_TOO_LARGE` */
  draftJobs: 1000,
  /** Jobs, including finished ones | member | `NS_E_TOO_LARGE` */
  memberJobs: 10_000,
  /** New jobs; each leaves a ledger account in memory | member | `NS_E_TOO_OFTEN` */
  memberJobRate: { perSecond: 1 / 4, burst: 20_000 },
  /** Memory for job definitions | member | `NS_E_TOO_LARGE` */
  memberJobBytes: 128 * 1024 * 1024,
  /** Memory for job definitions, including their blocks | member | `NS_E_TOO_LARGE` */
  memberJobTotalBytes: 512 * 1024 * 1024,
  /** Memory for pushed apps | member | `NS_E_TOO_LARGE` */
  memberAppBytes: 32 * 1024 * 1024,
  /** Input files and chunks in all jobs | member | `NS_E_TOO_LARGE` */
  memberFilesAndChunks: 2_000_000,
  /** Heap for jobs, and again for chunks; one member gets half of what is left | all members | `NS_E_TOO_LARGE` */
  memberHeapShare: 1 / 3,
  /** Heap that is always granted, so that small jobs run | member | The shared heap limit applies */
  memberGuaranteedBytes: 4 * 1024 * 1024,

  // Slurm pools
  /** Pools | coordinator | `NS_E_TOO_LARGE` */
  pools: 32,
  /** Allocations (`--max-workers`) | pool | Rejected */
  poolWorkers: 10_000,
  /** Logs of ended allocations | pool | The oldest are deleted */
  poolLogs: 100,

  // Untrusted workers of a coordinator
  /** Advertised slots | worker | The excess is ignored */
  workerSlots: 256,
  /** Leases not earned by accepted results | host and job | No further leases until it refills */
  unearnedLeaseRate: { perSecond: 0.1, burst: 4096 },
  /** Fruitless attempts at undecided chunks | host and job | The host starts no new chunks */
  wastedAttemptsPerJob: 512,
  /** Fruitless attempts at undecided chunks | host and user | The host starts no new chunks */
  wastedAttemptsPerUser: 4096,
  /** Memory for payment receipts | host | Only workers that have earned the base credit get work */
  receiptByteRate: { perSecond: 100, burst: 32 * 1024 * 1024, maxDebtMs: Infinity },
  /** Earlier chunks of a warm process that are replayed before a strike | result | No strike; the worker runs cold */
  warmHistory: 32,

  // Untrusted coordinators of a worker
  /** Leases that never run; the burst grows with the slots | host | Leases are declined */
  unusedLeaseRate: { perSecond: 25, burst: 512 },
  /** Queued leases per slot | host | Leases are declined */
  queuedLeasesPerSlot: 128,
  /** Results awaiting a decision | host | Leases are declined */
  keptResults: 8192,
  /** Memory for their file lists; half is for running tasks | worker | Leases are declined */
  keptFileListBytes: 64 * 1024 ** 2,
  /** Coordinators and members with unpaid work; tripled for one that has paid | host | Leases are declined */
  unpaidUsers: 32,
  /** Reveals | result | Requests are ignored */
  resultReveals: 100,
  /** Remembered bids | coordinator | The oldest is forgotten */
  bidsPerCoordinator: 1000,
  /** Remembered bids | worker | The host with most loses its oldest */
  bids: 16_000,
  /** Records of new coordinators that are offline | worker | Those that paid least are forgotten */
  newCoordinators: 1000,
  /** Price script runs | host | No bid */
  priceScriptRate: { perSecond: 5, burst: 100 },
  /** App documents parsed, and image documents | host | Throttled */
  documentByteRate: { perSecond: 256 * 1024, burst: 8 * 1024 * 1024 },

  // Peer connections
  /** Inbound connections | peer | The oldest is closed */
  connectionsPerPeer: 2,
  /** Untrusted connections | host | Rejected */
  connectionsPerHost: 16,
  /** Multiple of a host's connections and rates | IPv6 subnet | As for a host */
  hostsPerSubnet: 4,
  /** Multiple of a host's connection and page limits | address given to `page allow` | As for a host */
  hostsPerAllowedAddress: 8,
  /** Requests for the public page | host | Status 429 */
  pageRequestRate: { perSecond: 20, burst: 200 },
  /** Bytes of the public page and the tab's worker; as many again of the bundle | host | Status 429 */
  pageByteRate: { perSecond: 1024 * 1024, burst: 64 * 1024 * 1024 },
  /** WebSocket messages | host | Reading slows */
  webSocketMessageRate: { perSecond: 5000, burst: 5000 },
  /** Untrusted connections through a relay | relay | Rejected */
  connectionsPerRelay: 40,
  /** Untrusted inbound connections | node | The subnet using most of its allowance loses one */
  untrustedConnections: 300,
  /** Extra connections for known peers | subnet | Counted as untrusted */
  knownConnectionsPerSubnet: 128,
  /** Extra connections for known peers | node | Counted as untrusted */
  knownConnections: 600,
  /** Outbound connections for discovery | node | The oldest is closed */
  discoveryConnections: 64,
  /** Time to send Hello | connection | Closed */
  helloTimeoutMs: 15_000,
  /** Pending handshakes | node | Rejected */
  handshakes: 1000,
  /** Pending handshakes without a subnet limit | node | The subnet limit applies */
  unrestrictedHandshakes: 500,
  /** Pending handshakes at a busy node | subnet | Rejected */
  handshakesPerSubnet: 2,
  /** New inbound connections | host | Rejected */
  inboundConnectionRate: { perSecond: 10, burst: 10 },
  /** Dials to addresses from untrusted peers | host | Not dialled */
  dialRate: { perSecond: 2, burst: 64 },
  /** Dials through a relay to such addresses | relay | Not dialled */
  relayedDialRate: { perSecond: 1, burst: 16 },
  /** DHT queries | host | Rejected */
  dhtQueryRate: { perSecond: 5, burst: 200 },
  /** Peers learned from DHT responses | host | Ignored */
  dhtPeerRate: { perSecond: 10, burst: 128 },
  /** Identify pushes, which cost 10 ms or more each | host | Rejected */
  identifyPushRate: { perSecond: 2, burst: 64 },
  /** mDNS packets | host | Ignored */
  mdnsPacketRate: { perSecond: 10, burst: 32 },
  /** Coordinator lists | host | Skipped */
  peerListRate: { perSecond: 1 / 15, burst: 4 },

  // Peer messages
  /** Control frame | frame | Rejected unread */
  frameBytes: 256 * 1024,
  /** Messages | frame | Rejected */
  frameMessages: 2048,
  /** Reason text | message | Truncated by the sender */
  reasonChars: 2000,
  /** Content inside a control message | file | Sent as a blob */
  inlineBytes: 8 * 1024,
  /** Files inside a reveal | result | Sent as blobs */
  inlineFiles: 32,
  /** Content inside a command result | file | Sent as a blob */
  commandInlineBytes: 64 * 1024,
  /** Blob piece | request | Split into pieces */
  blobPieceBytes: 1024 * 1024,
  /** Blob pieces in flight | transfer | Queued */
  blobPiecesInFlight: 4,
  /** Content that always comes from the coordinator | blob, or a command's files | Shared between own workers */
  peerContentBytes: 1024 * 1024,
  /** Uploads to own workers, and downloads from them | worker | Queued */
  peerTransfers: 2,
  /** Minimum data per second from another worker | peer | Less counts as lag */
  minPeerBytes: 1024 * 1024,
  /** Lag of a worker that sends or seeds content | peer | Another source is used */
  peerLagMs: 10_000,
  /** Avoidance of a worker that did not deliver | peer | It is tried again */
  peerPenaltyMs: 600_000,
  /** Retention of an unused blob for other workers | blob | Deleted */
  peerRetentionMs: 120_000,
  /** Blobs and packs of files offered to other workers | worker | The least recently used is withdrawn */
  peerCopies: 2048,
  /** Blob requests | host | Throttled */
  blobRequestRate: { perSecond: 3_000, burst: 10_000 },
  /** Messages from untrusted peers, weighted by cost | host | Throttled */
  untrustedMessageRate: { perSecond: 5_000, burst: 50_000 },
  /** Unsent messages | peer | The send fails */
  controlQueueBytes: 8 * 1024 * 1024,
  /** Unsent messages to untrusted peers | node | The session that has lagged longest ends */
  unsentBytes: 64 * 1024 * 1024,
  /** Unread data from untrusted peers | node | The subnet with most loses its largest connection */
  unreadBytes: 128 * 1024 ** 2,
  /** Unprocessed events | node | Reading from peers pauses */
  queuedEvents: 2048,
  /** Unprocessed frames | node | Reading from peers pauses */
  queuedFrameBytes: 4 * 1024 * 1024,

  // Relays
  /** Reservations | relay | The subnet with most loses one, or the new one is rejected */
  relayReservations: 64,
  /** Reservations | subnet | Rejected */
  relayReservationsPerSubnet: 8,
  /** Reservation lifetime | reservation | Expires unless renewed */
  relayReservationMs: 30 * 60_000,
  /** Circuit lifetime | circuit | Closed; the connection resumes on another */
  relayConnectionMs: 2 * 60 * 60_000,
  /** Traffic in both directions | circuit | Closed; the connection resumes on another */
  relayConnectionBytes: 64 * 1024 * 1024,
  /** Wait for a new circuit | connection | Closed */
  relayResumeMs: 10_000,
  /** Sent data kept for resuming | node | The connection with most cannot resume until its peer catches up */
  relayResumeBytes: 64 * 1024 * 1024,
  /** Attempts to go direct | relay | Rejected; the connection stays relayed */
  holePunchRate: { perSecond: 1, burst: 16 },
  /** STUN requests | host | Ignored */
  stunRequestRate: { perSecond: 10, burst: 64 },
  /** Outgoing connections, including reservation requests | peer | Rejected */
  relayConnectionsFrom: 8,
  /** Incoming connections | peer | The subnet with most loses one, or the new one is rejected */
  relayConnectionsTo: 64,
  /** Outgoing connections | subnet | Rejected */
  relayConnectionsPerSubnet: 64,
  /** Unread data | direction of a connection | The sender is paused */
  relayUnreadBytes: 128 * 1024,
  /** Memory charged for a paused sender's stream windows | direction of a connection | Flow control blocks it */
  relayPausedBytes: 1024 * 1024,
  /** Buffered data | relay | The subnet with most loses its longest-lagging connection */
  relayMemoryBytes: 128 * 1024 * 1024,
  /** Requests | subnet | Rejected */
  relayRequestRate: { perSecond: 2, burst: 32 },
  /** Small writes forwarded individually | host | Coalesced */
  relayPieceRate: { perSecond: 1000, burst: 1000 }
} as const
