import {
  blob,
  boolean,
  equivocationProof,
  files,
  flag,
  list,
  number,
  object,
  oneOf,
  optional,
  taskHashes,
  text,
  tuple,
  union,
  units,
  usage,
  workHashes
} from './fields.ts'

const attemptId = { jobId: text, chunk: number, epoch: number }
const lease = {
  coordinator: text,
  id: object(attemptId),
  spec: blob,
  input: blob,
  leasedAtMs: number,
  chunkSeed: text,
  lotHash: text,
  price: units
}
const earnings = object({ amount: units, accepted: number, rejected: number, ranMs: number })

/** A worker's database. It also has `receipt` records, like a coordinator's. */
export const WORKER_SCHEMAS = {
  attempt: object({
    ...lease,
    member: optional(text),
    isExtra: flag,
    charged: text,
    state: oneOf('COMMITTED', 'REVEALED', 'ACCEPTED'),
    outcome: object({ value: text, nonce: text, files, ran: object(taskHashes), fileList: optional(blob), usage }),
    listBytes: number,
    finishedAtMs: number,
    acknowledged: boolean,
    commitSentAtMs: optional(number),
    shown: optional(number),
    shownAtMs: optional(number),
    isUnstored: flag,
    closedAtMs: optional(number)
  }),
  checkpointed: object({
    ...lease,
    mostMs: optional(number),
    member: optional(text),
    cacheUser: optional(text),
    isExtra: flag,
    announced: object({
      platform: text,
      network: text,
      minCores: number,
      minMemoryMiB: number,
      minDiskMiB: number,
      gpus: list(text),
      gpuCount: number
    }),
    app: optional(text),
    charged: text,
    showAtOnce: flag,
    warm: flag,
    cpus: optional(number),
    hidesPosition: flag,
    hasEarlierRules: flag,
    priority: optional(number),
    mayPause: flag,
    checkpoints: object({ intervalMs: number, maxBytes: number, isMovable: boolean }),
    checkpoint: object({ content: blob, ranMs: number, savedAtMs: number })
  }),
  coordinator: object({
    agreedStart: optional(object({ incarnation: number, bootId: text, signature: text })),
    unpaidLoss: units,
    lostAt: optional(number),
    lostBy: optional(list(tuple([text, units]))),
    owedInSum: units,
    reputation: object({
      accepted: number,
      paid: number,
      unpaid: number,
      late: number,
      unexplained: number,
      contested: number,
      fairDraws: number,
      forged: number,
      missingDraws: number,
      at: number
    }),
    proof: optional(equivocationProof)
  }),
  earnings,
  day: earnings,
  'paid-work': list(object({ ...attemptId, ...workHashes, resultHash: text, price: units })),
  'owner-command': union([
    object({ kind: oneOf('pause'), until: optional(number), release: boolean }),
    object({ kind: oneOf('finish') })
  ]),
  'last-offer-seq': number
}
