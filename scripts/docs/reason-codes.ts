import type { ReasonCode } from '../../src/model/reasons.ts'

export type Explanation = readonly [meaning: string, remedy: string]

const NO_ACTION = 'None needed.'

export const REASONS: Readonly<Record<ReasonCode, Explanation>> = {
  PLATFORM_MISSING: [
    "The worker does not offer the app's platform.",
    'Start one that does. A `docker` app needs bubblewrap, Docker or Podman, and `--containers-of-others` ' +
      'unless the worker is yours. With a stock Python image and only the standard library, `--allow-wasm` also' +
      ' works.'
  ],
  CORES_TOO_FEW: [
    'The app needs more cores than the worker currently offers.',
    "Lower `min_cpu` in the manifest, or raise the worker's `idle.cpu` and `inUse.cpu`."
  ],
  MEMORY_TOO_SMALL: [
    'The app needs more memory than the worker currently offers.',
    "Lower `min_memory` in the manifest, or raise the worker's `idle.memory` and `inUse.memory`."
  ],
  DISK_TOO_SMALL: [
    'The app or a chunk needs more disk space than the worker offers.',
    'Lower `min_disk`, use smaller chunks, free space on the worker, or raise its `diskGib`.'
  ],
  GPU_MISSING: [
    'The worker offers too few GPUs, or cannot pass them to containers.',
    'Lower `gpu` in the manifest. On the worker, check the `gpu` setting and run `doctor`.'
  ],
  ISOLATION_TOO_WEAK: [
    'The job requires a stronger sandbox than the worker has.',
    'Install bubblewrap or a container engine on the worker, or lower `config.isolation` (API only).'
  ],
  NETWORK_REFUSED: [
    'The app requests internet access, which by default only your own machines grant.',
    'Remove `network` from the manifest, or start a worker with `--egress` and a container engine.'
  ],
  OFFER_EXPIRED: [
    'The worker has not renewed its offer, which is due every minute.',
    "If it persists, check the worker's log and connection."
  ],
  FREE_TIME_TOO_SHORT: [
    "The worker's availability window is shorter than the 90th-percentile chunk run time.",
    'Use smaller chunks, or wait for a longer window.'
  ],
  NOT_TRUSTED: [
    'The job requires trusted workers, because of `--trust` or `"determinism": "none"`.',
    'Use `coordinator --trust PEER-ID`, or `--trust open` if the results are verifiable.'
  ],
  NOT_ESTABLISHED: [
    'The job requires proven workers, and this one has too few verified results for the app.',
    'Submit with `--trust open`, so that workers can build a reputation.'
  ],
  NOT_INVITED: [
    'The coordinator takes only workers that were let in, and this one has no valid invitation.',
    'Run `lend INVITATION`, or have the operator run `node admit PEER`.'
  ],
  DISMISSED: ["The coordinator's operator dismissed the worker.", 'Undo it with `node dismiss PEER --remove`.'],
  DISTRUSTED: ["The job's owner named the worker with `--distrust`.", 'It still gets the chunks of other jobs.'],
  BANNED: [
    'The worker got two strikes in 30 days. The ban may cover only one [app](verification.md#penalties) or member.',
    '`node describe` shows the strikes and when the ban ends. `node pardon` lifts it.'
  ],
  RESULTS_DIFFER: [
    'The result differs from the accepted one in a way that the machine can explain. This is no strike, but a ' +
      'worker whose results mostly differ leaves that version of the app until its rules change.',
    '`job describe` shows the [difference](comparing.md), and a rule that allows it once several hosts show it.'
  ],
  APP_FAILS_HERE: [
    'The app keeps failing on this worker and runs on others, so the worker no longer gets it.',
    '`job logs` shows the failures. After a repair, `node pardon` lets the worker try again.'
  ],
  CIRCUIT_OPEN: [
    'The worker was at fault in three consecutive jobs, and is excluded for 10 minutes.',
    'Wait, or diagnose it with `job logs` and with `doctor` on the worker.'
  ],
  LEASES_EXPIRED: [
    'The worker lost or returned three consecutive leases of the job, and is in backoff for 30 s to 1 h. A ' +
      'host with wrong or unreadable results, or thousands of abandoned leases, is limited to one lease per 10 ' +
      's after a pause of up to 5 minutes, and may lose its open chunks. For a job: too many workers dropped ' +
      'out for the remaining audits to count yet.',
    "Wait, add workers, or check this worker's connection."
  ],
  ARCH_MISMATCH: ['The image is built for another CPU architecture.', 'Use a matching image or worker.'],
  NUMERIC_CLASS_DIFFERS: [
    'The worker reports no [numeric class](apps.md), or no other node shares it to verify its results.',
    'Add similar machines, use `coordinator --trust PEER-ID`, or accept any two matching results with ' +
      '`--replicas 2`. Chunks move to another class if theirs disappears.'
  ],
  RUNTIME_MISSING: [
    'The worker does not offer the requested container runtime.',
    'Remove `runtime` from the manifest, or start the worker with `--runtime`.'
  ],
  BROWSER_LIMIT: [
    'A browser tab lacks the stack, the memory or a WebAssembly instruction for the task, and has returned it.',
    'Connect a native worker, or recurse less deeply. It counts against neither the app nor the tab.'
  ],
  IMAGE_REFUSED: [
    "The image is too large, excluded by the worker's policy, or not confirmed by its registry.",
    "Use another image, or change the worker's `images` setting or `--max-image-size`."
  ],
  PROGRAM_MISSING: [
    'The worker lacks a program or Python module that a `host` app declares.',
    'Install it. The worker notices within seconds.'
  ],
  NOT_OWN_MACHINE: [
    "`host` apps, and by default containers, run only on machines of the coordinator's owner.",
    "Start each node with the other's `--own PEER-ID`, or use a container and `--containers-of-others`."
  ],

  PRICE_TOO_HIGH: [
    'The bid exceeds the budget or `--max-price` (default: four times the suggested tariff).',
    "Raise `--max-price` or `--budget` with `job update`, or lower the worker's price."
  ],
  PRICE_REFUSED: ["The worker's price script declined the job.", 'Use other workers, or change the script.'],
  PRICE_SCRIPT_FAILED: [
    "The worker's price script failed, timed out or was busy.",
    'Fix the script. On the worker, `status` and `node auctions` show its stderr.'
  ],
  OUTSCORED: [
    'Better bids cover the pending chunks. This bid stays on standby.',
    'To win more often, lower `price.level`.'
  ],
  NOT_NEEDED: ['No chunks were pending when the round closed. The bid stays on standby.', NO_ACTION],
  BID_LATE: ['The bid missed the two-second round.', 'If frequent, check the connection and the price script.'],
  BUSY: ['The worker has no free slot, has 128 leases queued per slot, or declined without a reason.', NO_ACTION],
  DRAINING: [
    'The worker is shutting down or draining. Unfinished chunks run elsewhere.',
    '`node resume` cancels a `node drain`.'
  ],
  NO_ANSWER: [
    'The worker has sent no offer, missed a round, or its host has left too many receipts here.',
    "If it persists, check the worker's log and connection."
  ],
  NOT_AS_BID: [
    'A lease pays less or far more than the bid, or states no paid duration.',
    'Run an unmodified coordinator.'
  ],

  NO_WORKERS: ['No worker is connected.', 'Run `up` or `invite`. `node admit` lists workers that were refused.'],
  NO_MATCHING_WORKER: [
    'Too few connected workers are eligible to run and verify the job.',
    "`job explain` shows each worker's reason."
  ],
  TOO_FEW_WORKERS: [
    'Too few independent workers exist to check one another. Untrusted peers that share an IPv4 ' +
      'address or IPv6 /48 count as one.',
    'Add workers elsewhere, use `coordinator --trust PEER-ID`, or lower `--replicas`.'
  ],
  BUDGET_EXHAUSTED: [
    'The remaining budget does not cover the next chunk, or a running one, which is then recalled.',
    'Raise it with `job update ID --budget`.'
  ],
  PURSE_EMPTY: ['The paying account cannot cover the next chunk.', 'Run `wallet topup AMOUNT`.'],
  MONTHLY_LIMIT: [
    'The user has reached their monthly spending limit.',
    'Wait, or ask an administrator for `user change ID --monthly-limit BYC`.'
  ],
  PLATFORM_NOT_OFFERED: [
    'No worker offers the platform, or the coordinator lacks it for `--trust local` or a result checker.',
    "See `PLATFORM_MISSING`, or install the platform's prerequisites on the coordinator."
  ],
  JOB_PAUSED: ['The job was paused. What was running finishes, and nothing new starts.', 'Run `job resume`.'],
  PREDECESSOR_PENDING: ['A job that this one follows has not finished.', '`job explain` shows the chain.'],
  PREDECESSOR_FAILED: ['An earlier job of its chain has failed.', 'Run `job retry` on that job.'],

  INPUT_UNAVAILABLE: [
    'The worker could not fetch or read the chunk or app. The chunk is retried.',
    'If it repeats, check the connection and run `doctor` on the worker.'
  ],
  SPEC_INVALID: [
    'The task is malformed, exceeds 4 MiB, or needs more memory or storage than the worker offers.',
    'Run the same version on both nodes, lower `min_memory`, or shrink the app directory.'
  ],
  STALE_INCARNATION: [
    'The worker has seen a later start of this coordinator, so this one runs on outdated data.',
    'Keep the process with the newer ledger. If there is none, restart with `--adopt-receipts`.'
  ],
  STALE_EPOCH: ['The attempt has already ended or is no longer needed.', NO_ACTION],
  LEASE_EXPIRED: [
    'The worker was offline or paused for too long, or the task overran its timeout. The chunk is retried, up to 100 attempts, ' +
      'not counting disputed results.',
    'If one worker is affected, check its connection. If all are, raise `--task-timeout`.'
  ],
  WORKER_GONE: ['The coordinator restarted while running the chunk itself. The chunk is retried.', NO_ACTION],
  SUPERSEDED: ['Other results decided the chunk.', NO_ACTION],
  CHUNK_FAILED: ['The chunk failed permanently.', 'Read its error and `job logs ID --chunk N`, then run `job retry`.'],
  JOB_ENDED: ['The job completed, failed or was aborted.', NO_ACTION],
  LEASE_LOST: ['The worker reconnected without this attempt. The chunk is retried.', NO_ACTION],
  TAKES_MACHINES_DOWN: [
    'Several machines went down while running this chunk, far more often than with the others.',
    'Try the chunk with `app test --chunk`, where losing the machine does no harm.'
  ],
  CHECKPOINT_NOT_SAVED: [
    'A checkpoint is too large or unreadable. The task goes on, and an interruption takes it further back.',
    'Keep less in `CHECKPOINT_DIR`, or raise `checkpoint.max_mib` in the manifest.'
  ],
  CHECKPOINT_UNUSABLE: [
    'A checkpoint is damaged or from another version of the app, or the app failed on it. The task starts afresh.',
    'Write each file under a temporary name, then rename it.'
  ],
  CANCELLED: ['The task was recalled, its node shut down, or a peer gave no reason.', NO_ACTION],

  TWO_COORDINATORS: [
    "Two processes run on copies of one coordinator's data directory.",
    'Stop the one with the older ledger.'
  ],
  CLAIM_INVALID: [
    "The coordinator's incarnation claim is missing or has an invalid signature.",
    'Run an unmodified coordinator.'
  ],
  COORDINATOR_BEHIND: [
    'Workers hold receipts that the ledger lacks, as after a restore. Leasing and signing stop.',
    'Keep the process with the newer ledger. If there is none, run `ledger adopt-receipts`.'
  ],
  STORAGE_UNAVAILABLE: [
    "The server of the job's input or output has stopped answering.",
    'Bring it back within a day. Work resumes automatically.'
  ],
  COORDINATOR_FULL: [
    'The coordinator has under 256 MiB of free disk, so leasing stops and results wait on workers. Or an ' +
      'untrusted result that needs a checker exceeds half the free space.',
    'Free some space. Work resumes automatically.'
  ],
  NOT_AGREED: ['The handshake is incomplete, or the worker declined without a reason.', NO_ACTION],
  CREDIT_LIMIT: [
    "Another chunk would exceed the worker's credit limit, so it requests payment. At 125 % it declines work " +
      'for 10 minutes or until paid.',
    "If frequent, raise the worker's `--credit-limit`."
  ],
  COORDINATOR_UNFAIR: [
    'Too many results went unpaid or were revoked without evidence, or an audit draw was forged.',
    'See `wallet peers` on the worker. The counts have a half-life of one week.'
  ],
  EQUIVOCATION: [
    'The coordinator signed contradictory receipts. Workers reject it permanently.',
    'Stop using that identity. `wallet peers --output json` has the proof.'
  ],

  OWNER_PAUSED: ['The worker is paused.', 'Wait, or run `node resume`.'],
  FINISHING: ['The worker finishes its running tasks and accepts no more.', 'Run `node resume`.'],
  OUTSIDE_HOURS: ["The current time is outside the worker's schedule.", 'Wait, or change `schedule`.'],
  ON_BATTERY: ['The machine is on battery power.', 'Plug it in, or set `onBattery` to `run`.'],
  SLOWED: ['Less than one core is offered, so tasks are throttled.', 'Raise `idle.cpu`.'],
  MACHINE_IN_USE: [
    'Someone is using the machine, so the worker is throttled or paused.',
    'Wait, or change `whenInUse`, `inUse.cpu`, `idleAfter` or `inUseAbove`.'
  ],
  OTHER_LOAD: [
    'CPU use by other programs exceeds `pauseAbove`. Work resumes below 80 % of that.',
    'Wait, or raise `pauseAbove`.'
  ],
  TRAFFIC_QUOTA: [
    'The traffic quota is exhausted. Running tasks may use another 10 %.',
    'Wait for the window to advance, or raise `traffic`.'
  ],
  DISK_QUOTA: [
    'The disk quota is exhausted. Running tasks continue.',
    'Unused images and apps are evicted within a minute. If it persists, raise `diskGib`.'
  ],
  OWNER_DENIES: [
    'The owner excludes this coordinator, app or image.',
    'Change `coordinators`, `apps` or `images`, or run `node unblock`.'
  ],

  EXIT_NONZERO: [
    'The app exited with a non-zero code or an unhandled error.',
    'Read `job logs ID --chunk N`, and reproduce it with `app test`.'
  ],
  TIMEOUT: ['The app exceeded its timeout (default 300 s).', 'Give it more time with `job retry ID --task-timeout`.'],
  MEMORY_EXCEEDED: [
    'The app exceeded `--memory`, 512 MiB without a `min_memory`, or the most that this could grow to. Or results ' +
      'were revoked because the coordinator lacks the memory to arbitrate.',
    'Run `job retry ID --memory`, raise `min_memory`, or use smaller chunks.'
  ],
  OUTPUT_EXCEEDED: [
    'The app wrote over 2 GiB or 100,000 files, or overfilled `USER_CACHE_DIR`.',
    'Write less or use smaller chunks. For the cache, raise `diskGib`.'
  ],
  OUTPUT_INVALID: [
    'The result has an unsafe or duplicate path, a special file, or over 100,000 directories.',
    'Write regular files with ordinary names.'
  ],
  ENTRYPOINT_INVALID: ['The entrypoint cannot be started.', 'Fix `entrypoint` in the manifest, and run `app test`.'],

  SANDBOX_CRASHED: [
    'The sandbox exited early or violated its protocol.',
    'Run `doctor` on the worker. If several workers are affected, run `app test`.'
  ],
  SANDBOX_UNAVAILABLE: [
    'The machine could not start the sandbox, provide its resources or store the result. A coordinator that ' +
      'cannot run a result checker retries every 5 s.',
    'Run `doctor` on that machine.'
  ],
  RESULT_UNAVAILABLE: [
    'A committed result could not be fetched in time, or the job awaits a disputed audit.',
    'If it repeats, check the connection. For large results, raise `--task-timeout`.'
  ],
  IMAGE_UNAVAILABLE: [
    'The worker could not fetch the image, and stops bidding for it for 5 minutes.',
    'Run `image pull` or `image import` on the coordinator.'
  ],
  ENGINE_GONE: ['The container engine stopped responding.', 'Restart the engine. The worker detects it automatically.'],
  DISK_FULL: [
    "The worker's disk is nearly full, or a task's `USER_CACHE_DIR` was evicted.",
    'Free space on the worker, or raise `diskGib`.'
  ],

  RESULT_CHECKER_FAILED: [
    "The app's comparator or checker gave no verdict, or misjudged a reference run. The chunk fails, or " +
      'results of that host are discarded without a strike.',
    'Fix the script. `job logs` shows its output.'
  ],
  RESULT_CHECKER_REJECTED: [
    "The app's checker rejected the result. This counts as `WRONG_RESULT`.",
    "Check the worker's machine, or fix the checker if the result was correct."
  ],
  WRONG_RESULT: [
    'The result differs from the accepted one. This is a strike, unless results may be machine-dependent or ' +
      'too few workers back the accepted one.',
    "`node describe` shows the evidence. Check the machine and the app's [determinism](apps.md)."
  ],
  BAD_REVEAL: [
    'The revealed result is malformed, unsigned or differs from its commitment. This is a strike.',
    'Run an unmodified worker.'
  ],
  NO_AGREEMENT: [
    'No result became credible within the allowed number of runs. The chunk fails.',
    'Add workers, or use `coordinator --trust PEER-ID`.'
  ],
  NOT_DETERMINISTIC: [
    'Two reference runs differed. Untrusted workers get no more chunks of the job, and no strike.',
    'Seed the app from `CHUNK_SEED`, or declare another [`determinism`](apps.md).'
  ],
  REVOKED: [
    'An unaudited result was discarded because its worker returned a wrong one. The chunk is retried.',
    'See `WRONG_RESULT`.'
  ]
}

/** Each section of the page starts at the given code. */
export const SECTIONS: Readonly<Partial<Record<ReasonCode, readonly [title: string, introduction: string]>>> = {
  PLATFORM_MISSING: [
    'Worker eligibility',
    'Why a worker cannot take a job. Shown by `job explain`, `job plan` and, on the worker, `node auctions`.'
  ],
  PRICE_TOO_HIGH: ['Auctions', 'Why a worker did not bid, or lost. Shown by `job explain` and `node auctions`.'],
  NO_WORKERS: [
    'Stalled jobs',
    'A `STALLED` job resumes when the cause is gone. It may also show any other reason that all workers ' + 'share.'
  ],
  INPUT_UNAVAILABLE: [
    'Leases',
    'Why a lease was declined or ended without a result. Shown by `job tasks --output json`. None is a ' + 'strike.'
  ],
  TWO_COORDINATORS: [
    'Coordinator state',
    'Why work for a coordinator is suspended. Shown by `status`, `wallet peers`, `node list` and `job ' + 'explain`.'
  ],
  OWNER_PAUSED: [
    'Owner policy',
    "Restrictions set by a worker's owner with `config set` or `node`. They never count against the worker."
  ],
  EXIT_NONZERO: [
    'App failures',
    'After two workers report one, the chunk fails or the coordinator confirms it with a reference run. If it' +
      ' cannot run the app, over 30 % of hosts must agree, because fewer could collude.'
  ],
  SANDBOX_CRASHED: [
    'Infrastructure failures',
    'The chunk is retried elsewhere. It fails after failures at three independent workers, or after `--retries`.'
  ],
  RESULT_CHECKER_FAILED: ['Verification', 'Shown by `node describe`, `job tasks` and in job errors.']
}
