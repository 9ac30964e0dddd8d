/** Stable error codes, which people search for and scripts match, and their default remedies. See docs/codes.md. */
const DEFAULT_REMEDY = {
  NS_E_USAGE: 'correct the arguments; --help shows the usage',
  NS_E_MANIFEST_MISSING: 'name the block\'s directory, or make one with "nightshift app new"',
  NS_E_MANIFEST_INVALID: 'correct manifest.json; "nightshift app validate" checks it without running it',
  NS_E_BLOCK_UNKNOWN: '"nightshift app list" and "nightshift engine list" show what is available',
  NS_E_BLOCK_INACTIVE: 'activate it with "nightshift app activate" or "nightshift engine activate"',
  NS_E_BLOCK_INVALID: 'correct the block; "nightshift app validate" checks it without running it',
  NS_E_BLOCK_EXISTS: 'raise its version, or replace it with --force',
  NS_E_TEMPLATE_INVALID: 'correct the template',
  NS_E_PARAMS_INVALID: 'correct the parameters',
  NS_E_INPUT_UNREADABLE: 'check the path and its permissions',
  NS_E_OUTPUT_UNWRITABLE: 'check the destination and its secret, then "nightshift job retry": no result is lost',
  NS_E_NO_CHUNKS: "check that the input is not empty and that the partitioner's parameters fit it",
  NS_E_CHUNK_HOLE: 'correct the partitioner: it numbers its chunks 0, 1, 2 and so on',
  NS_E_CHUNK_NAME: 'correct the partitioner: it names its chunks data_0.bin, data_1.bin and so on',
  NS_E_NOT_DETERMINISTIC: 'remove the cause, or declare another determinism in the manifest',
  NS_E_RESULT_WRONG: 'run the example again; docs/examples.md links to its requirements',
  NS_E_ENGINE_FAILED: '"nightshift job logs" shows what it printed; correct it, then "nightshift job retry"',
  NS_E_APP_FAILED: '"nightshift job logs" shows what it printed; correct it, then "nightshift job retry"',
  NS_E_CHUNK_FAILED: 'remove the cause, then "nightshift job retry"',
  NS_E_CHUNK_CONFLICT: 'give the new data another key or file name; nothing of this call was added',
  NS_E_JOB_UNKNOWN: '"nightshift job list" shows all jobs',
  NS_E_JOB_STATE: '"nightshift job describe" shows the state of the job',
  NS_E_JOB_TIMEOUT: 'raise --job-timeout, or add workers',
  NS_E_ABORTED: 'try again if the abort was unintended',
  NS_E_NOT_PLACED: '"nightshift job explain" shows what is missing',
  NS_E_FUNDS: 'add funds with "nightshift wallet topup AMOUNT"; "nightshift wallet balance" shows the balance',
  NS_E_LEDGER: '"nightshift ledger verify" shows whether the ledger is intact',
  NS_E_RECEIPT: 'get the document again from its issuer',
  NS_E_BEHIND: '"nightshift status" says since when and what to do',
  NS_E_SUPERSEDED: 'keep the other process; if there is none, start this one with --adopt-receipts',
  NS_E_VERSION: 'install the same release of Nightshift on both sides, and restart their nodes',
  NS_E_DATA_LOCKED: 'stop the other node, or choose another --data',
  NS_E_DATA_CORRUPT: 'see "nightshift ledger verify", then "nightshift ledger repair"',
  NS_E_DATA_TOO_NEW: 'upgrade Nightshift on this machine, or choose another --data',
  NS_E_DISK: 'free some space or check the disk, then start again',
  NS_E_NO_COORDINATOR: 'start one with "nightshift up" or "nightshift coordinator", or name its directory with --data',
  NS_E_NO_WORKER: 'start one with "nightshift worker", or name its directory with --data',
  NS_E_UNAUTHORIZED: "use valid credentials: the token is in api.json of the node's data directory",
  NS_E_FORBIDDEN: 'ask an administrator of this coordinator',
  NS_E_USER_UNKNOWN: '"nightshift user list" shows all users',
  NS_E_KEY_UNKNOWN: '"nightshift key list" shows all keys',
  NS_E_SECRET: 'store it with "nightshift secret set"; "nightshift secret list" shows the stored secrets',
  NS_E_COUPON: 'check the code, or ask its issuer for another',
  NS_E_PLATFORM: '"nightshift doctor" shows what this machine can run, and what is missing',
  NS_E_PACKAGES: 'use packages with wheels for WebAssembly, an image that has them, or the Python of your own machines',
  NS_E_ISOLATION: 'install the package "bubblewrap"',
  NS_E_BLOB_MISSING: 'upload or request it again',
  NS_E_BLOB_CORRUPT: 'fetch it again, or from another peer',
  NS_E_PATH_UNSAFE: 'use relative paths of ordinary names',
  NS_E_TOO_LARGE: 'make it smaller',
  NS_E_TOO_OFTEN: 'wait as many seconds as the header retry-after says',
  NS_E_PROTOCOL: 'check that both peers run the same version of the software',
  NS_E_UNREACHABLE: 'check the address and the connection, then try again',
  NS_E_IMAGE: "check the image's name and tag, or the file it comes from",
  NS_E_ASSET: '"nightshift asset list" shows your assets, and "nightshift asset push" adds one',
  NS_E_ASSET_PRIVATE: 'add --share-assets if untrusted workers may get it, or else --trust private',
  NS_E_CLUSTER: 'see "nightshift status", and the logs of its nodes in its directory',
  NS_E_POOL: 'correct the options, and run this in a shell where sbatch works, such as on a login node',
  NS_E_JOIN: 'ask for another code on the machine that you want to join: "nightshift join --new" prints it there',
  NS_E_INVITATION: "ask the coordinator's operator for a new invitation",
  NS_E_CONFIG: 'change the setting named in the message',
  NS_E_INTERNAL: "this is a defect: report it with the node's log, and with the cause that NIGHTSHIFT_DEBUG=1 prints"
}

export type ErrorCode = keyof typeof DEFAULT_REMEDY
export const ERROR_CODES = Object.keys(DEFAULT_REMEDY) as readonly ErrorCode[]

/** A user-facing error: `message` says what happened and why, `remedy` what to do. */
export class NightshiftError extends Error {
  readonly code: ErrorCode
  readonly remedy: string

  constructor(code: ErrorCode, message: string, options: { remedy?: string; cause?: unknown } = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause })
    this.name = 'NightshiftError'
    this.code = code
    this.remedy = options.remedy ?? DEFAULT_REMEDY[code]
  }
}

/** Wraps any thrown value in a NightshiftError with `code`, unless it already is one. */
export function asNightshiftError(value: unknown, code: ErrorCode = 'NS_E_INTERNAL'): NightshiftError {
  if (value instanceof NightshiftError) return value
  const message = errorMessage(value)
  const node = code === 'NS_E_INTERNAL' ? /^spawn (\/.*\/node) ENOENT$/.exec(message)?.[1] : undefined
  return node === undefined ? new NightshiftError(code, message, { cause: value }) : missingNodeError(node)
}

export function missingNodeError(path: string): NightshiftError {
  return new NightshiftError('NS_E_CLUSTER', `the Node that this node was started with is gone: ${path}`, {
    remedy:
      'run "nightshift down", then "nightshift up" or "nightshift lend"; for a service, "nightshift service install"'
  })
}

/** The fields of an error in the API and in JSON output. */
export function errorView(value: unknown): Pick<NightshiftError, 'code' | 'message' | 'remedy'> {
  const { code, message, remedy } = asNightshiftError(value)
  return { code, message, remedy }
}

/** The message of any thrown value. libp2p sometimes rejects with an event that contains the error. */
export function errorMessage(value: unknown): string {
  // Node throws an AggregateError without a message when all of a host's addresses fail
  if (value instanceof AggregateError && value.message === '') return errorMessage(value.errors[0])
  if (value instanceof Error) return value.message
  const inner = (value as { error?: unknown } | null | undefined)?.error
  if (inner instanceof Error) return inner.message
  return typeof value === 'string' ? value : 'unknown error'
}
