// Format 1 to format 2. Both are frozen, so this names stored keys and fields and uses none of the current types.
// Signed documents stay as they are: see protocol/format-1-signatures.ts.
import type { Write } from '../../model/services.ts'
import { upgradeChunk, upgradeIncident, upgradeJob, upgradeSpec } from './format-1-jobs.ts'
import type { RecordSource, Json } from './records.ts'

export const FORMAT_1_INCARNATION = 'coordinator/incarnation'

/** Whole keys, and prefixes with their slash. */
const RENAMED_KEYS = Object.entries({
  [FORMAT_1_INCARNATION]: 'incarnation',
  'worker/offer-seq': 'last-offer-seq',
  'worker/owner-command': 'owner-command',
  'standing/': 'reputation/',
  'book/': 'coordinator/',
  'work/': 'paid-work/'
})

export async function isFormat1(records: RecordSource): Promise<boolean> {
  for (const [key] of RENAMED_KEYS)
    for await (const _ of records.range({ gte: key, lt: `${key}~`, limit: 1 })) return true
  return false
}

/** Stores part of a record in another collection, under the same id. */
type SplitOff = (collection: string, value: unknown) => void

/** By collection. Each returns the new record, or undefined to keep it. */
const CONVERSIONS: Readonly<Record<string, (record: never, splitOff: SplitOff) => Json | undefined>> = {
  job: upgradeJob,
  spec: upgradeSpec,
  chunk: upgradeChunk,
  incident: upgradeIncident,
  tag: ({ kind: _, ...tag }: Json) => tag,
  standing: ({ doubts: _, ...reputation }: Json) => ({ apps: {}, ...reputation }),
  channel: ({ netted = '0', redeemed = [], ...channel }: { netted?: string; redeemed?: unknown[] }, splitOff) => {
    if (netted !== '0' || redeemed.length > 0) splitOff('channel-offsets', { netted, redeemed })
    return channel
  },
  book: ({ seen, lost, conduct, proof, netting }: Json, splitOff) => {
    if (netting !== undefined) splitOff('worker-netting', netting)
    return { agreedStart: seen, unpaidLoss: lost, owedInSum: '0', reputation: conduct, proof }
  },
  earnings: upgradeEarnings,
  day: upgradeEarnings,
  attempt: upgradeWorkerAttempt
}

export async function upgradeFormat1(key: string, value: string, records: RecordSource): Promise<readonly Write[]> {
  const [collection = ''] = key.split('/', 1)
  const writes: Write[] = []
  const converted = CONVERSIONS[collection]?.(JSON.parse(value) as never, (other, part) => {
    writes.push({ key: other + key.slice(collection.length), value: JSON.stringify(part) })
  })
  const text = converted === undefined ? value : JSON.stringify(converted)
  const renamed = RENAMED_KEYS.find(([old]) => key.startsWith(old))
  if (renamed === undefined) return text === value ? writes : [...writes, { key, value: text }]

  // The release of format 2 may have run here without seeing the old keys. What it wrote is newer, but a counter that
  // it restarted must not go back.
  const target = key.replace(...renamed)
  const newer = await records.get(target)
  if (newer === undefined || Number(newer) < Number(text)) writes.push({ key: target, value: text })
  return [...writes, { key, value: undefined }]
}

/** One ByteChip buys an hour at the suggested tariff. */
const UNITS_PER_MS = 1000

/** Run time was not stored. Estimating it from the pay lets a coordinator keep the standing that it has earned. */
function upgradeEarnings({ earned, amount = earned, accepted, rejected, ranMs }: Json): Json {
  return { amount, accepted, rejected, ranMs: ranMs ?? Math.floor(Number(amount) / UNITS_PER_MS) }
}

function upgradeWorkerAttempt(attempt: Json & { readonly outcome: Json }): Json | undefined {
  if ('finishedAtMs' in attempt) return undefined
  const { saidAt, doneAt = 0, begunAt = doneAt, closedAt, ...kept } = attempt
  const { manifest, ...outcome } = attempt.outcome
  return {
    ...kept,
    charged: attempt.coordinator,
    outcome: { ...outcome, fileList: manifest },
    listBytes: JSON.stringify(outcome.files).length,
    leasedAtMs: begunAt,
    finishedAtMs: doneAt,
    commitSentAtMs: saidAt,
    closedAtMs: closedAt
  }
}
