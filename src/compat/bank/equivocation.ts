import type { Turn } from '../../coordinator/turn.ts'
import { type Books, chainWith } from './books.ts'
import { counterparty, isAgreed, type SignedNetting } from './documents.ts'
import { reportIncident } from './redemption.ts'

/**
 * Returns true, and keeps the proof, when the other side's signature on `signed` contradicts an earlier one. Under one
 * number a coordinator commits to one text, and does not both accept and decline it.
 */
export function recordEquivocation(turn: Turn, books: Books, signed: SignedNetting): boolean {
  const { self } = turn.state
  const peer = counterparty(signed, self)
  const { last } = chainWith(books, peer)
  if (last?.netting.seq !== signed.netting.seq) return false
  const [first, second] = [statementOf(last, peer), statementOf(signed, peer)]
  if (first === undefined || second === undefined) return false
  const isSameAct = first.act === second.act
  // The higher peer id may accept the other side's proposal in place of its own.
  const commitsTwice = first.act !== 'declined' && second.act !== 'declined' && (isSameAct || peer < self)
  if (last.hash === signed.hash ? isSameAct : !commitsTwice) return false
  if (books.equivocations.has(peer)) return true
  books.equivocations.save(turn, peer, { payer: peer, first: first.proof, second: second.proof })
  reportIncident(turn, peer, 'EQUIVOCATION', `${peer} signed contradicting agreements numbered ${last.netting.seq}`)
  return true
}

function statementOf(signed: SignedNetting, peer: string) {
  const { body, signature, answer } = signed.document
  if (signed.netting.proposer === peer) return { act: 'proposed', proof: { body, signature } }
  return answer && { act: isAgreed(signed) ? 'accepted' : 'declined', proof: { body, signature: answer.signature } }
}
