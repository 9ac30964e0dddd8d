import { createHmac, timingSafeEqual } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import type { Connection, Libp2p } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { type Static, Type } from '@sinclair/typebox'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { deadline } from '../util/deadline.ts'
import type { Logger } from '../util/logger.ts'
import type { Identity } from './identity.ts'
import type { JoinCode } from './join-code.ts'
import { protectorOf } from './libp2p/protector.ts'
import { createNode } from './libp2p/node.ts'
import { Bans } from './peer-faults.ts'
import { answerQuestions, askPeer } from './questions.ts'
import { toError } from './stream-io.ts'
import { Traffic } from './libp2p/traffic.ts'

const DIAL_MS = 10_000
const RETRY_MS = 500

const Proof = Type.String({ minLength: 43, maxLength: 43 })
export const JOINING = {
  name: '/nightshift/join/1.0.0',
  question: Type.Object({
    /** of the code, seconds since the epoch: the coordinator makes its secret again from that */
    endsAt: Type.Integer({ minimum: 0, maximum: 2 ** 32 - 1 }),
    /** what the machine is called */
    name: Type.String({ maxLength: 200 }),
    proof: Proof
  }),
  answer: Type.Union([
    /** `name`: what the coordinator's machine is called */
    Type.Object({ proof: Proof, name: Type.String({ maxLength: 200 }) }),
    Type.Object({ proof: Proof, refusal: Type.String({ maxLength: 500 }), remedy: Type.String({ maxLength: 500 }) }),
    /** to a machine that has not proved that it knows a code */
    Type.Null()
  ]),
  questionBytes: 2048,
  answerBytes: 2048,
  answerMs: 10_000,
  atOnce: 1
}

/** What a coordinator says to a machine that wants to join. */
export interface Joins {
  /** the secret of the codes that end at this time */
  readonly secretFor: (endsAt: number) => Uint8Array
  /** what this machine is called */
  readonly name: string
  /**
   * Called for a machine that has proved that it knows a code. Resolves once it is one of the owner's.
   * @throws NightshiftError with what the machine is told
   */
  readonly accept: (peer: string, request: { readonly endsAt: number; readonly name: string }) => Promise<void>
}

/** Proves to the peer at the other end, and to no other, that one knows the secret. It never travels itself. */
function proofOf(secret: Uint8Array, role: 'machine' | 'coordinator', from: string, to: string): string {
  return createHmac('sha256', secret).update(`nightshift/join/1 ${role} ${from} ${to}`).digest('base64url')
}

function isSame(given: string, expected: string): boolean {
  return Buffer.byteLength(given) === expected.length && timingSafeEqual(Buffer.from(given), Buffer.from(expected))
}

/** Lets machines join that have a code of this coordinator. */
export async function serveJoins(node: Libp2p, joins: () => Joins | undefined, log: Logger): Promise<void> {
  await answerQuestions(node, JOINING, log, async (question, { remotePeer }) => {
    const known = joins()
    if (known === undefined) throw new NightshiftError('NS_E_JOIN', 'the coordinator is still starting')
    return await answerTo(remotePeer.toString(), question, known, node.peerId.toString())
  })
}

async function answerTo(
  peer: string,
  { endsAt, name, proof }: Static<typeof JOINING.question>,
  joins: Joins,
  self: string
): Promise<Static<typeof JOINING.answer>> {
  const secret = joins.secretFor(endsAt)
  if (!isSame(proof, proofOf(secret, 'machine', peer, self))) return null
  const own = proofOf(secret, 'coordinator', self, peer)
  try {
    await joins.accept(peer, { endsAt, name })
    return { proof: own, name: joins.name }
  } catch (error) {
    if (!(error instanceof NightshiftError) || error.code !== 'NS_E_JOIN') throw error
    return { proof: own, refusal: error.message, remedy: error.remedy }
  }
}

/** The coordinator that a machine has joined. */
export interface Joined {
  readonly peer: string
  /** what its machine is called */
  readonly name: string
}

/**
 * Joins the coordinator that a code comes from, with the identity that this machine's worker will have.
 * @throws NS_E_JOIN when the coordinator does not take the code, with the reason; NS_E_UNREACHABLE when none answers
 */
export async function joinCoordinator(
  code: JoinCode,
  { identity, name, signal }: { readonly identity: Identity; readonly name: string; readonly signal: AbortSignal }
): Promise<Joined> {
  const node = await createNode({
    privateKey: identity.privateKey,
    listen: [],
    announce: [],
    profile: 'open',
    bans: new Bans({ now: Date.now }),
    traffic: new Traffic(),
    ...(code.networkKey === undefined ? {} : { protector: protectorOf(code.networkKey) })
  })
  try {
    await node.start()
    const connection = await dialed(node, code, signal)
    const peer = connection.remotePeer.toString()
    const { endsAt, secret } = code
    const proof = proofOf(secret, 'machine', identity.peerId, peer)
    const answer = await askPeer(connection, JOINING, { endsAt, name, proof }, signal)
    if (answer === null)
      throw new NightshiftError('NS_E_JOIN', 'the coordinator did not give out this join code', {
        remedy: 'ask for one on the machine that you want to join: "nightshift join --new" prints it there'
      })
    if (!isSame(answer.proof, proofOf(secret, 'coordinator', peer, identity.peerId)))
      throw new NightshiftError('NS_E_JOIN', 'another machine answers in place of the one that gave out this code', {
        remedy: 'ask for a new code, and see who else is in your network'
      })
    // only now: somebody in between could advise joining with a code of theirs
    if ('refusal' in answer) throw new NightshiftError('NS_E_JOIN', answer.refusal, { remedy: answer.remedy })
    return { peer, name: answer.name }
  } catch (error) {
    signal.throwIfAborted()
    throw error instanceof NightshiftError ? error : unreachable(code, toError(error).message, error)
  } finally {
    await node.stop()
  }
}

/** A busy coordinator may be too slow for a handshake, so this tries again, but not for long. */
async function dialed(node: Libp2p, { addresses }: JoinCode, signal: AbortSignal): Promise<Connection> {
  const places = addresses.map(address => multiaddr(address))
  for (const end = Date.now() + DIAL_MS; ;) {
    try {
      return await node.dial(places, { signal: deadline(DIAL_MS, signal) })
    } catch (error) {
      if (Date.now() > end || signal.aborted || /ECONNREFUSED/.test(errorMessage(error))) throw error
      await delay(RETRY_MS)
    }
  }
}

function unreachable({ addresses, endsAt }: JoinCode, why: string, cause: unknown): NightshiftError {
  const places = addresses.map(address => address.replace(/^\/\w+\/([^/]+)\/tcp\/(\d+).*$/, '$1 port $2')).join(' or ')
  const isOver = endsAt * 1000 < Date.now()
  return new NightshiftError('NS_E_UNREACHABLE', `nothing answers at ${places}: ${why}`, {
    remedy: isOver
      ? 'this code has ended: "nightshift join --new" prints another on the machine that you want to join'
      : 'see that Nightshift runs there ("nightshift status"), ' +
        'that both machines are in one network, and that no firewall closes the port',
    cause
  })
}
