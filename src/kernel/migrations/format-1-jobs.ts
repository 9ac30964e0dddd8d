import type { Json } from './records.ts'

/** States and reason codes. */
const RENAMED_CODES: Readonly<Record<string, string>> = {
  HELD: 'STALLED',
  BACKTRACKED: 'REVOKED',
  EXAMINER_FAILED: 'RESULT_CHECKER_FAILED',
  CHECKER_REFUSES: 'RESULT_CHECKER_REJECTED'
}

const upgradeCode = (code: string): string => RENAMED_CODES[code] ?? code

interface Reason {
  readonly code: string
}

function upgradeReason(reason: Reason | undefined): Reason | undefined {
  return reason && { ...reason, code: upgradeCode(reason.code) }
}

interface Stateful extends Json {
  readonly state: string
  readonly reason?: Reason
}

export function upgradeJob(job: Stateful & { readonly checks: Json; readonly times?: Json }): Json | undefined {
  if ('user' in job) return undefined
  const { trustedRuns = 0, times = {}, ...kept } = job
  const { backtracked, ...checks } = job.checks
  return {
    strikes: 0,
    ...kept,
    // format 1 had no user but the owner
    user: 'local',
    neverExpires: true,
    state: upgradeCode(job.state),
    times: Object.fromEntries(Object.entries(times).map(([state, ms]) => [upgradeCode(state), ms])),
    reason: upgradeReason(job.reason),
    checks: { ...checks, revoked: backtracked },
    referenceRuns: trustedRuns,
    ownWork: '0',
    ownUncounted: [],
    runMs: []
  }
}

/** The `lines` partitioner had the parameters of `rows`, which format 2 would ignore. */
export function upgradeSpec(spec: {
  readonly partitioner: Json
  readonly params: { readonly partitioner: Json }
}): Json | undefined {
  const { header, format = 'lines' } = spec.params.partitioner
  const needsRows = spec.partitioner.builtin === 'lines' && (header === true || format !== 'lines')
  return needsRows ? { ...spec, partitioner: { builtin: 'rows' } } : undefined
}

export function upgradeIncident(incident: { readonly reason: Reason }): Json {
  return { ...incident, reason: upgradeReason(incident.reason) }
}

export function upgradeChunk({
  notBefore,
  ...chunk
}: Json & { readonly attempts?: readonly Stateful[]; readonly error?: Reason }): Json {
  return {
    ...chunk,
    attempts: chunk.attempts?.map(upgradeAttempt),
    error: upgradeReason(chunk.error),
    retryAtMs: chunk.retryAtMs ?? notBefore
  }
}

/** Format 1 had the fields of commitment, reveal request and result directly in the attempt. */
function upgradeAttempt(old: Stateful): Json {
  if (old.group === undefined) return old
  const { epoch, worker, numericClass, trusted, price, holdId, leasedAt, ahead, expectedMs, expiresAt, usage } = old
  const lease = { epoch, worker, numericClass, trusted, price, holdId, leasedAt, ahead, expectedMs, expiresAt, usage }
  const { value, sameAs, files, attestation = '', slotFreeAt } = old
  const batch = old.batch === undefined ? undefined : { id: old.batch, place: old.place }
  const commitment = { hash: old.commitment, at: old.committedAt ?? leasedAt, slotFreeAt, batch, auditBy: old.drawn }
  return {
    ...lease,
    state: upgradeCode(old.state),
    commitment: old.commitment === undefined ? undefined : commitment,
    reveal: old.state === 'COMMITTED' ? { askedAt: old.revealAskedAt, lost: old.revealsLost ?? 0 } : undefined,
    result: value === undefined ? undefined : { value, sameAs, files, attestation },
    reason: upgradeReason(old.reason),
    retryAtMs: old.retryAt
  }
}
