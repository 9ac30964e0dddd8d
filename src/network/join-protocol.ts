import { createHmac, timingSafeEqual } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { generateKeyPair } from '@libp2p/crypto/keys'
import type { Connection, Libp2p, PrivateKey } from '@libp2p/interface'
import { multiaddr } from '@multiformats/multiaddr'
import { type Static, Type } from '@sinclair/typebox'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { deadline } from '../util/deadline.ts'
import type { Logger } from '../util/logger.ts'
import { dialRoutes } from './dial-routes.ts'
import type { Identity } from './identity.ts'
import type { JoinCode } from './join-code.ts'
import { protectorOf } from './libp2p/protector.ts'
import { createClientNode } from './libp2p/node.ts'
import { serveJsonRequests, sendJsonRequest } from './json-request.ts'
import { toError } from './stream-io.ts'

const DIAL_MS = 10_000
const RETRY_MS = 500

const Proof = Type.String({ minLength: 43, maxLength: 43 })
export const JOIN_PROTOCOL = {
  name: '/nightshift/join/1.0.0',
  request: Type.Object({
    /** the code's expiry in epoch seconds, from which the coordinator derives the secret */
    endsAt: Type.Integer({ minimum: 0, maximum: 2 ** 32 - 1 }),
    name: Type.String({ maxLength: 200 }),
    tokenId: Type.Optional(Type.String({ maxLength: 64 })),
    ephemeral: Type.Optional(Type.Boolean()),
    proof: Proof
  }),
  response: Type.Union([
    /** `name` is the coordinator's machine name */
    Type.Object({ proof: Proof, name: Type.String({ maxLength: 200 }) }),
    Type.Object({ proof: Proof, refusal: Type.String({ maxLength: 500 }), remedy: Type.String({ maxLength: 500 }) }),
    /** sent when the proof is invalid */
    Type.Null()
  ]),
  requestBytes: 2048,
  responseBytes: 2048,
  responseTimeoutMs: 10_000,
  maxStreams: 1
}

export type JoinRequest = Omit<Static<typeof JOIN_PROTOCOL.request>, 'proof'>

export interface JoinHandler {
  /** the secret of codes with this expiry, or of a join token if it is known */
  readonly secretFor: (endsAt: number, tokenId?: string) => Uint8Array | undefined
  readonly name: string
  /**
   * Registers a machine with a valid proof as an own worker.
   * @throws NightshiftError, which is sent to the machine
   */
  readonly accept: (peer: string, request: JoinRequest) => Promise<void>
}

/** Proves knowledge of the secret without sending it. Bound to both peer ids, so it cannot be replayed to others. */
function proofOf(secret: Uint8Array, role: 'machine' | 'coordinator', from: string, to: string): string {
  return createHmac('sha256', secret).update(`nightshift/join/1 ${role} ${from} ${to}`).digest('base64url')
}

function constantTimeEquals(given: string, expected: string): boolean {
  return Buffer.byteLength(given) === expected.length && timingSafeEqual(Buffer.from(given), Buffer.from(expected))
}

/** Accepts machines that hold a join code from this coordinator. */
export async function serveJoins(node: Libp2p, joins: () => JoinHandler | undefined, log: Logger): Promise<void> {
  await serveJsonRequests(node, JOIN_PROTOCOL, log, async (request, { remotePeer }) => {
    const known = joins()
    if (known === undefined) throw new NightshiftError('NS_E_JOIN', 'the coordinator is still starting')
    return await handleJoin(remotePeer.toString(), request, known, node.peerId.toString())
  })
}

async function handleJoin(
  peer: string,
  { proof, ...request }: Static<typeof JOIN_PROTOCOL.request>,
  joins: JoinHandler,
  self: string
): Promise<Static<typeof JOIN_PROTOCOL.response>> {
  const secret = joins.secretFor(request.endsAt, request.tokenId)
  if (secret === undefined || !constantTimeEquals(proof, proofOf(secret, 'machine', peer, self))) return null
  const own = proofOf(secret, 'coordinator', self, peer)
  try {
    await joins.accept(peer, request)
    return { proof: own, name: joins.name }
  } catch (error) {
    if (!(error instanceof NightshiftError) || error.code !== 'NS_E_JOIN') throw error
    return { proof: own, refusal: error.message, remedy: error.remedy }
  }
}

export interface Joined {
  readonly peer: string
  /** its machine name */
  readonly name: string
}

export interface JoinOptions {
  readonly identity: Identity
  readonly name: string
  readonly ephemeral?: boolean
  readonly signal: AbortSignal
}

/**
 * Joins the coordinator that issued a code, using the identity of this machine's future worker.
 * @throws NS_E_JOIN if the code is rejected; NS_E_UNREACHABLE if no coordinator responds
 */
export async function joinCoordinator(code: JoinCode, options: JoinOptions): Promise<Joined> {
  const { identity, signal } = options
  return await withConnection(code, identity.privateKey, signal, async to => await requestJoin(to, code, options))
}

/** Where a coordinator may be. The rest of a code only improves the error message. */
type Whereabouts = Pick<JoinCode, 'addresses' | 'networkKey'> & Partial<JoinCode>

/**
 * The peer id of the node at these addresses. Uses a throwaway key, since this machine's worker may be running.
 * @throws NS_E_UNREACHABLE
 */
export async function peerAt(place: Whereabouts): Promise<string> {
  const identify = async ({ remotePeer }: Connection): Promise<string> => await Promise.resolve(remotePeer.toString())
  return await withConnection(place, await generateKeyPair('Ed25519'), new AbortController().signal, identify)
}

async function withConnection<T>(
  code: Whereabouts,
  privateKey: PrivateKey,
  signal: AbortSignal,
  use: (connection: Connection) => Promise<T>
): Promise<T> {
  const node = await createClientNode({ privateKey, protector: code.networkKey && protectorOf(code.networkKey) })
  try {
    await node.start()
    return await use(await dialWithRetry(node, code, signal))
  } catch (error) {
    signal.throwIfAborted()
    throw error instanceof NightshiftError ? error : unreachable(code, toError(error).message, error)
  } finally {
    await node.stop()
  }
}

/**
 * Joins over an open connection.
 * @throws NS_E_JOIN if the code is rejected
 */
export async function requestJoin(
  connection: Connection,
  code: JoinCode,
  { identity, name, ephemeral, signal }: JoinOptions
): Promise<Joined> {
  const peer = connection.remotePeer.toString()
  const { endsAt, secret, tokenId } = code
  const proof = proofOf(secret, 'machine', identity.peerId, peer)
  const response = await sendJsonRequest(connection, JOIN_PROTOCOL, { endsAt, tokenId, name, ephemeral, proof }, signal)
  if (response === null && tokenId !== undefined)
    throw new NightshiftError('NS_E_JOIN', 'the coordinator does not know this join token', {
      remedy: 'create one there with "nightshift join-token create NAME"'
    })
  if (response === null)
    throw new NightshiftError('NS_E_JOIN', 'the coordinator did not give out this join code', {
      remedy: 'ask for one on the machine that you want to join: "nightshift join --new" prints it there'
    })
  if (!constantTimeEquals(response.proof, proofOf(secret, 'coordinator', peer, identity.peerId)))
    throw new NightshiftError('NS_E_JOIN', 'another machine answers in place of the one that gave out this code', {
      remedy: 'ask for a new code, and see who else is in your network'
    })
  // Show a refusal only after authentication: a man in the middle could suggest joining with their own code.
  if ('refusal' in response) throw new NightshiftError('NS_E_JOIN', response.refusal, { remedy: response.remedy })
  return { peer, name: response.name }
}

/** Retries briefly, since a busy coordinator may time out the handshake. */
async function dialWithRetry(node: Libp2p, { addresses }: Whereabouts, signal: AbortSignal): Promise<Connection> {
  const targets = addresses.map(address => multiaddr(address))
  for (const end = Date.now() + DIAL_MS; ;) {
    try {
      return await dialRoutes(node, targets, { signal: deadline(DIAL_MS, signal) })
    } catch (error) {
      if (Date.now() > end || signal.aborted || /ECONNREFUSED/.test(errorMessage(error))) throw error
      await delay(RETRY_MS * (1 + Math.random()))
    }
  }
}

function unreachable(
  { addresses, endsAt = Infinity, tokenId }: Whereabouts,
  why: string,
  cause: unknown
): NightshiftError {
  const targets = addresses.map(placeOf).join(' or ')
  const isExpired = tokenId === undefined && endsAt * 1000 < Date.now()
  return new NightshiftError('NS_E_UNREACHABLE', `nothing answers at ${targets}: ${why}`, {
    remedy: isExpired
      ? 'this code has expired: "nightshift join --new" prints another on the machine that you want to join'
      : 'check that Nightshift runs there ("nightshift status") and that no firewall closes the port. ' +
        'If it is in another network, run "nightshift up --address HOST:PORT" there for a forwarded port, ' +
        'or "nightshift up --relay HOST:PORT", and use the new code',
    cause
  })
}

function placeOf(address: string): string {
  const place = address.replace(/^\/\w+\/([^/]+)\/tcp\/(\d+).*$/, '$1 port $2')
  return address.includes('/p2p-circuit') ? `the relay ${place}` : place
}
