import type { ErrorCode } from '../../src/model/errors.ts'
import type { Explanation } from './reason-codes.ts'

export const ERRORS: Readonly<Record<ErrorCode, Explanation>> = {
  NS_E_USAGE: ['The command or request is invalid.', 'See the message and `--help`.'],
  NS_E_MANIFEST_MISSING: ['The directory has no `manifest.json`.', 'Check the path, or run `app new` or `engine new`.'],
  NS_E_MANIFEST_INVALID: ['`manifest.json` is invalid or refers to a missing file.', 'Fix it, and run `app validate`.'],
  NS_E_BLOCK_UNKNOWN: [
    'No app or engine has this name, version or hash.',
    'See `app list` and `engine list`. Push it, or pass its directory.'
  ],
  NS_E_BLOCK_INACTIVE: ['The app or engine is deactivated.', 'Run `app activate` or `engine activate`.'],
  NS_E_BLOCK_INVALID: [
    'The block has the wrong type, an invalid parameter schema or example, or unsupported file types.',
    'Fix it, and run `app validate`.'
  ],
  NS_E_BLOCK_EXISTS: [
    'This version was pushed with different content, which jobs may rely on.',
    'Raise `version`, or use `app push --force`.'
  ],
  NS_E_TEMPLATE_INVALID: [
    'The template is missing or invalid, or was made for the sample script of `app new`.',
    'Check `--template`, or fix or delete the file.'
  ],
  NS_E_PARAMS_INVALID: [
    'The parameters violate their schema, exceed 1 MiB, or expand to over 1,000,000 chunks.',
    'Fix them. Pass large data as input.'
  ],
  NS_E_INPUT_UNREADABLE: [
    'A file cannot be read or split into records.',
    'Check its path and permissions. With an unclosed quote, split by lines or bytes.'
  ],
  NS_E_OUTPUT_UNWRITABLE: [
    "The output could not be written, or would replace what is not the job's.",
    'Fix the cause, or add `--overwrite`. `job retry` then writes it without recomputing.'
  ],
  NS_E_NO_CHUNKS: ['The partitioner produced no chunks.', "Check for empty input, and the partitioner's parameters."],
  NS_E_CHUNK_HOLE: ['Chunk numbers have a gap or duplicate.', 'Number chunks consecutively from 0.'],
  NS_E_CHUNK_NAME: ['The partitioner wrote a file that is not a chunk.', 'Write only `data_<n>.bin` to `CHUNKS_DIR`.'],
  NS_E_NOT_DETERMINISTIC: [
    'Repeated runs contradict the declared `determinism`.',
    'Fix the app or the declaration. `app push --no-self-test` skips the check.'
  ],
  NS_E_RESULT_WRONG: ['An example produced a wrong result.', 'Check its [requirements](examples.md), and rerun it.'],
  NS_E_ENGINE_FAILED: [
    'A partitioner or assembler failed, wrote a file twice, or found incompatible results.',
    'Read `job logs`, fix the cause, then run `job retry`.'
  ],
  NS_E_APP_FAILED: [
    "A chunk failed permanently, or the app's example failed during a push.",
    'Look up the reason in the message. `job logs ID --chunk N` or `app test` shows the output.'
  ],
  NS_E_CHUNK_FAILED: [
    'The job failed because chunks failed.',
    'Test a fix with `app test DIR --chunk JOB/N`, then run `job retry JOB --app DIR`. Or retry with ' +
      '`--allow-partial`.'
  ],
  NS_E_CHUNK_CONFLICT: ['An open job has other data under this key.', 'Use another key.'],
  NS_E_JOB_UNKNOWN: ['The job ID is unknown, ambiguous or shorter than three characters.', 'See `job list`.'],
  NS_E_JOB_STATE: ["The job's state does not allow this operation.", 'See `job describe`.'],
  NS_E_JOB_TIMEOUT: ['The job exceeded `--job-timeout`.', 'Run `job retry JOB --job-timeout SECONDS`.'],
  NS_E_ABORTED: [
    'The operation was cancelled by the user, a disconnect or a shutdown.',
    'Repeat it, or continue the job with `job retry`.'
  ],
  NS_E_NOT_PLACED: [
    'The job stalled for longer than `--placement-timeout`. It stays queued, but a `map` ends.',
    'Fix what `job explain` reports, or run `job abort`.'
  ],
  NS_E_FUNDS: [
    'The account cannot cover the budget, or the monthly limit is reached.',
    'Run `wallet topup`, lower `--budget`, or raise the limit with `user change`.'
  ],
  NS_E_LEDGER: [
    'A ledger, journal or checkpoint is inconsistent, or an entry is invalid.',
    'Keep the data directory and run `ledger verify`. For an export, get a new copy.'
  ],
  NS_E_RECEIPT: ['A receipt or its acknowledgement is invalid.', 'Get a new copy from its source.'],
  NS_E_BEHIND: ['The ledger is outdated, so no checkpoint is signed.', 'See `COORDINATOR_BEHIND`.'],
  NS_E_SUPERSEDED: [
    'The coordinator exited because a worker has seen a later start of it.',
    'See `STALE_INCARNATION`.'
  ],
  NS_E_VERSION: [
    'The coordinator speaks another protocol version than this program.',
    'Upgrade the side that the message names, and [restart its nodes](upgrading.md).'
  ],
  NS_E_DATA_LOCKED: ['Another node uses the data directory.', 'Stop it, or choose another `--data`.'],
  NS_E_DATA_CORRUPT: [
    'A file or database is corrupt. Nothing was changed.',
    'Run `ledger verify`, then `ledger repair`. For other files, restart the node or restore a backup.'
  ],
  NS_E_DATA_TOO_NEW: [
    'A newer release wrote the data directory. Nothing was changed.',
    '[Upgrade](upgrading.md), or choose another `--data`.'
  ],
  NS_E_DISK: [
    'The disk is full or a write failed. A node waits for space, but exits if a database write fails.',
    'Free space or repair the disk. The node verifies its data on restart.'
  ],
  NS_E_NO_COORDINATOR: [
    'No coordinator was found, or it stopped responding.',
    'Run `up` or `coordinator`, or pass `--data`.'
  ],
  NS_E_NO_WORKER: ['No worker was found, or it stopped responding.', 'Run `worker`, or pass `--data`.'],
  NS_E_UNAUTHORIZED: [
    'The token is invalid, the data directory is unreadable, or a peer denied access to content.',
    "Run as the node's user, or use the token in its `api.json`."
  ],
  NS_E_FORBIDDEN: ['The user lacks permission.', 'Ask an administrator.'],
  NS_E_USER_UNKNOWN: ['No user has this ID.', 'See `user list`.'],
  NS_E_KEY_UNKNOWN: ['The user has no API key with this ID.', 'See `key list`.'],
  NS_E_SECRET: ['A required secret is missing or expired.', 'Run `secret set`.'],
  NS_E_COUPON: ['The coupon is invalid, expired or used.', 'Check the code, or ask for another.'],
  NS_E_PLATFORM: [
    "This machine cannot run the block's platform.",
    'Run `doctor`. Use another engine, or `--allow-wasm` if the Python standard library suffices.'
  ],
  NS_E_PACKAGES: [
    'Packages in `requirements.txt` could not be fetched, have no wheel for WebAssembly, ' +
      'or include numpy without `allow_int32`.',
    'Check `python3 -m pip`. For other packages use the `docker` or `host` platform.'
  ],
  NS_E_ISOLATION: [
    'No sandbox is available, or access beyond it was not approved.',
    'Install bubblewrap, or approve the access. `--allow-process-isolation` runs apps with your privileges; ' +
      'workers accept it only on a private network.'
  ],
  NS_E_BLOB_MISSING: [
    'No content with this hash is stored, or an open job has released results and so has no output.',
    'Upload or request it again, or use the copies that you have kept.'
  ],
  NS_E_BLOB_CORRUPT: ['The content did not match its hash and was discarded.', 'Fetch it again, or from another peer.'],
  NS_E_PATH_UNSAFE: [
    'A path escapes its directory, is not portable, or conflicts with an existing entry.',
    'Use ordinary relative paths, or another `--out`.'
  ],
  NS_E_TOO_LARGE: ['A size limit was exceeded.', 'Reduce the size, or raise the option that the message names.'],
  NS_E_TOO_OFTEN: [
    'A rate limit on API requests or job submissions was exceeded.',
    'Wait for `retry-after`. Follow `/v1/computing/events` instead of polling.'
  ],
  NS_E_PROTOCOL: ['A peer sent an invalid message or invalid evidence.', 'Run the same version on both nodes.'],
  NS_E_UNREACHABLE: [
    'A peer or registry is unreachable or timed out.',
    'Check the address and connection. `image import` needs no registry.'
  ],
  NS_E_IMAGE: [
    'The image is missing, misnamed, private, corrupt or for another architecture.',
    'Check its name, tag and [credentials](apps.md). Create archives with `docker save`.'
  ],
  NS_E_ASSET: [
    'The asset does not exist, is damaged, or a job still needs it; or a hub refuses the model.',
    'See `asset list`. Pushing it again repairs it, and sends only what is missing. See [models](models.md).'
  ],
  NS_E_ASSET_PRIVATE: [
    'Untrusted workers could run the job, and would get an asset that is not public.',
    'Add `--share-assets`, or keep the job to your own machines with `--trust private`.'
  ],
  NS_E_POOL: [
    "Slurm is missing or unreachable, or rejects a pool's options. The message quotes Slurm.",
    'Correct the options, or try again once `squeue` works. See [scaling](scaling.md#slurm).'
  ],
  NS_E_CLUSTER: [
    'The local cluster is already running, is not running, or a node failed to start or stop.',
    'Read the log excerpt in the message, then run `cluster up` or `cluster down`.'
  ],
  NS_E_INVITATION: [
    'The invitation or login code is invalid, expired or revoked, or cannot be made or used on this machine.',
    'Ask for a new one: `invite`, or `login --new`.'
  ],
  NS_E_JOIN: [
    'The join code is invalid or expired, or the machine belongs to another cluster.',
    'Run `join --new` on the first machine.'
  ],
  NS_E_CONFIG: ['Settings conflict or are unusable on this machine.', 'Change the setting that the message names.'],
  NS_E_INTERNAL: [
    'A bug or an unclassified error.',
    "Report it with the node's log and the output under `NIGHTSHIFT_DEBUG=1`."
  ]
}
