import type { Connection } from '@libp2p/interface'
import { Type } from '@sinclair/typebox'
import { shortPeer } from '../../model/labels.ts'
import type { DuplicateIdentity } from '../../model/machine.ts'
import { BoundedMap } from '../../util/bounded-map.ts'
import { deadline } from '../../util/deadline.ts'
import { endpointOf, isRelayed } from '../addresses.ts'
import { sendJsonRequest, serveJsonRequests } from '../json-request.ts'
import type { ControlSession } from './session.ts'
import type { NetworkContext } from '../context.ts'

const NOTICE = {
  name: '/nightshift/duplicate-identity/1.0.0',
  request: Type.Object({
    /** whether the receiver keeps its connection */
    isKept: Type.Boolean(),
    /** of the other machine; absent if it is relayed */
    ip: Type.Optional(Type.String({ maxLength: 45, pattern: '^[0-9a-f.:]+$' }))
  }),
  response: Type.Null(),
  requestBytes: 256,
  responseBytes: 16,
  /** A worker that is silent for this long has restarted or is gone. */
  responseTimeoutMs: 3000,
  maxStreams: 2
}

/** A refused worker redials at least every 30 s, which renews the report. */
const REPORTED_MS = 2 * 60_000
const MAX_REPORTS = 16

interface DuplicatesInit extends NetworkContext<'node' | 'clock' | 'log'> {
  readonly dataDir: string
}

/**
 * Detects two workers with one key, as after cloning a disk. They would displace each other indefinitely, and lose
 * their tasks each time. The coordinator keeps the one that came first, and tells both.
 */
export class DuplicateIdentities {
  readonly #init: DuplicatesInit
  readonly #reports = new BoundedMap<string, DuplicateIdentity>(MAX_REPORTS)

  constructor(init: DuplicatesInit) {
    this.#init = init
  }

  /** Lets a worker receive notices. */
  async serve(): Promise<void> {
    const { node, dataDir, log } = this.#init
    await serveJsonRequests(node, NOTICE, log, async ({ isKept, ip }, { remotePeer }) => {
      const source = remotePeer.toString()
      const outcome = isKept ? 'that one is refused' : 'this one is refused while that one is connected'
      this.#report(source, {
        peer: node.peerId.toString(),
        text: `coordinator ${shortPeer(source)} sees another machine with this identity, ${placeOf(ip)}; ${outcome}`,
        remedy: `on the machine that is the copy, stop the worker, delete ${dataDir}, and join or lend again`
      })
      return await Promise.resolve(null)
    })
  }

  /** Whether a worker's earlier process still answers although another has connected. Tells both if so. */
  async confirm(current: ControlSession, newer: ControlSession): Promise<boolean> {
    const [kept, refused] = [ipOf(current.connection), ipOf(newer.connection)]
    if (!(await notify(current.connection, { isKept: true, ip: refused }))) return false
    this.#report(newer.peer, {
      peer: newer.peer,
      text:
        `two machines have the identity ${shortPeer(newer.peer)}: ` +
        `the one ${placeOf(kept)} works, and the one ${placeOf(refused)} is refused`,
      remedy: 'one has a copy of the other\'s data directory; "nightshift status" there says how to replace it'
    })
    await notify(newer.connection, { isKept: false, ip: kept })
    return true
  }

  recent(): readonly DuplicateIdentity[] {
    const since = this.#init.clock.now() - REPORTED_MS
    return [...this.#reports.values()].filter(({ at }) => at >= since)
  }

  #report(key: string, report: Omit<DuplicateIdentity, 'at'>): void {
    const { clock, log } = this.#init
    const at = clock.now()
    const isNews = at - (this.#reports.get(key)?.at ?? -Infinity) > REPORTED_MS
    this.#reports.set(key, { ...report, at })
    if (isNews) log.warn({ peer: report.peer, remedy: report.remedy }, report.text)
  }
}

/** Resolves with whether the peer has answered. */
async function notify(connection: Connection, notice: { isKept: boolean; ip: string | undefined }): Promise<boolean> {
  return await sendJsonRequest(connection, NOTICE, notice, deadline(NOTICE.responseTimeoutMs)).then(
    () => true,
    () => false
  )
}

function ipOf({ remoteAddr }: Connection): string | undefined {
  return isRelayed(remoteAddr) ? undefined : endpointOf(remoteAddr)?.ip
}

function placeOf(ip: string | undefined): string {
  return ip === undefined ? 'behind a relay' : `at ${ip}`
}
