// A worker that nobody let in never enters `state.workers`, so no job sees it, counts it or sends it anything. It
// repeats its handshake every few seconds, and so gets in soon after it has become welcome.
import { machineName } from '../model/machine.ts'
import { reason } from '../model/reasons.ts'
import { ALL_JOBS } from '../model/restriction.ts'
import type { Message, Resume } from '../protocol/control.ts'
import { hasOwnReceipt } from './billing/takeover.ts'
import type { CoordinatorState } from './state.ts'
import type { Turn } from './turn.ts'
import { isOwnOrAllowlisted } from './verification/trust.ts'
import { noteMachine, onWorkerUp } from './workers.ts'

const NOT_INVITED = reason(
  'NOT_INVITED',
  'it takes only invited machines. Ask its operator for an invitation, and run "nightshift lend INVITATION"'
)

/** The key of a private network is itself the permission to enter. */
export function admitsAnyone({ config }: CoordinatorState): boolean {
  return config.needsInvitation !== true || config.isPrivate === true || config.ownOnly === true
}

/** Only a worker that was let in gets a record or a reputation. */
function isWelcome(state: CoordinatorState, peer: string): boolean {
  if (admitsAnyone(state) || isOwnOrAllowlisted(state, peer)) return true
  return state.machines.has(peer) || state.reputations.has(peer) || state.config.admitted?.includes(peer) === true
}

/** @param network its host network, if that is known */
export function onWorkerConnected(turn: Turn, peer: string, network?: string): void {
  const { state } = turn
  if (!isWelcome(state, peer)) return void state.atGate.set(peer, { network })
  state.refused.delete(peer)
  onWorkerUp(turn, peer, network)
}

/** Returns whether the sender is let in, so that its message may be handled. */
export function passesGate(turn: Turn, peer: string, { resume }: Message): boolean {
  const { state } = turn
  const waiting = state.atGate.get(peer)
  if (waiting === undefined) return true
  if (resume === undefined) return false
  // a receipt shows an admission that a restored ledger has lost
  if (isWelcome(state, peer) || isInvited(turn, resume) || hasOwnReceipt(turn, peer, resume)) {
    admitWorker(turn, peer, resume.name)
    state.atGate.delete(peer)
    onWorkerUp(turn, peer, waiting.network)
    return true
  }
  state.refused.set(peer, { peer, name: machineName(resume.name ?? ''), host: waiting.network, at: turn.date })
  turn.send(peer, { standing: { restrictions: [{ reason: NOT_INVITED, scope: ALL_JOBS }] } })
  return false
}

function isInvited({ state, date }: Turn, { invitation }: Resume): boolean {
  return state.invitations.some(({ id, expiresAt = Infinity }) => id === invitation && date < expiresAt)
}

/** Lets a worker in for good. It stays untrusted. */
export function admitWorker(turn: Turn, peer: string, name = turn.state.refused.get(peer)?.name): void {
  turn.state.refused.delete(peer)
  if (!turn.state.machines.has(peer)) noteMachine(turn, peer, { name })
}
