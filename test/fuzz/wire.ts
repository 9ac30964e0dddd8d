import { generateKeyPair } from '@libp2p/crypto/keys'
import { peerIdFromPrivateKey } from '@libp2p/peer-id'
import { PeerRecord, RecordEnvelope } from '@libp2p/peer-record'
import { multiaddr } from '@multiformats/multiaddr'
import { parseResultList } from '../../src/coordinator/io/reveal-inbox.ts'
import { FRAME, FRAME_HEADER } from '../../src/runtime/runner/messages.ts'
import { FrameDecoder, FrameError, parseDone, parseFile } from '../../src/runtime/sandbox/runner-frames.ts'
import {
  channelId,
  NO_RECEIPT_HASH,
  openReceipt,
  type SignedReceipt,
  signReceipt
} from '../../src/ledger/payment-receipt.ts'
import { NightshiftError } from '../../src/model/errors.ts'
import { parseReply } from '../../src/network/blob-client.ts'
import { parseRequest } from '../../src/network/blob-server.ts'
import { decodeControlFrame } from '../../src/network/control/frames.ts'
import { PeerFault } from '../../src/network/peer-faults.ts'
import { parseMessage } from '../../src/network/json-request.ts'
import { DIAL_BACK, planDials } from '../../src/network/reach/dial-back.ts'
import { isNodeMdnsPacket } from '../../src/network/libp2p/local-discovery.ts'
import { PEER_EXCHANGE, readPeers } from '../../src/network/reach/peer-exchange.ts'
import { locationIn, serviceIn } from '../../src/network/reach/port-forwarding.ts'
import { plausibleResults } from '../../src/network/reach/reachability.ts'
import { BlobReply, BlobRequest, BlobStatus } from '../../src/protocol/blob.ts'
import { encodeBody } from '../../src/protocol/codec.ts'
import { Frame } from '../../src/protocol/control.ts'
import { SAMPLES } from '../network/support/samples.ts'
import { announcement } from '../network/support/wire.ts'
import { simulatedSigner } from '../simulation/world/signer.ts'
import { mutateBytes, mutateText } from './mutate.ts'
import type { Target } from './run.ts'
import { accepts, acceptsAsync } from './verdicts.ts'

/** Fuzzes control frames and the messages inside them. */
export function control(): Target {
  const bodies = SAMPLES.map(sample => encodeBody(sample))
  return {
    name: 'control frames',
    every: 1,
    feed: dice => {
      const messages = Array.from({ length: dice.whole(1, 3) }, () =>
        dice.chance(0.5) ? mutateBytes(dice, dice.pick(bodies)) : new Uint8Array(dice.pick(bodies))
      )
      const frame = Frame.encode({ messages })
      return accepts(() => decodeControlFrame(dice.chance(0.2) ? mutateBytes(dice, frame) : frame, 'from'), PeerFault)
    }
  }
}

export function blobRequests(): Target {
  return {
    name: 'blob requests',
    every: 1,
    feed: dice => {
      const sha256 = new Uint8Array(32).fill(dice.whole(0, 255))
      const request = BlobRequest.encode({
        sha256,
        offset: dice.pick([0, 1, 2 ** 40]),
        length: dice.pick([0, 100, 2 ** 20])
      })
      return accepts(() => parseRequest(mutateBytes(dice, request)), PeerFault)
    }
  }
}

export function blobReplies(): Target {
  const ref = { sha256: 'a'.repeat(64), size: 2 ** 20 + 5 }
  return {
    name: 'blob replies',
    every: 1,
    feed: dice => {
      const piece = dice.whole(0, 1)
      const reply = BlobReply.encode({
        status: dice.pick([BlobStatus.FOUND, BlobStatus.FOUND, BlobStatus.MISSING, BlobStatus.DENIED]),
        size: ref.size,
        length: piece === 0 ? 2 ** 20 : 5
      })
      return accepts(
        () => parseReply(dice.chance(0.8) ? mutateBytes(dice, reply) : reply, 'peer', ref, piece),
        NightshiftError
      )
    }
  }
}

/** Fuzzes dial-back requests. Only the requester's own IP may be dialled (SSRF). */
export function dialBackRequests(): Target {
  const addresses = [
    '/ip4/192.0.2.7/tcp/4001',
    '/ip6/::ffff:192.0.2.7/tcp/4002',
    '/dns4/example.org/tcp/80',
    '/ip4/10.0.0.1/tcp/22/p2p/12D3KooWS9DY3ACXcQSqjwvVNAjLvDRY39GZ3duUEjqQzShXYo7J/p2p-circuit'
  ]
  return {
    name: 'requests to dial back',
    every: 1,
    feed: dice =>
      accepts(() => {
        const request = parseMessage(mutateText(dice, { addresses }), DIAL_BACK.request)
        const { dials } = planDials(request.addresses, '192.0.2.7')
        if (dials.length > 4 || dials.some(dial => !/^\/ip4\/192\.0\.2\.7\/tcp\/[1-9]\d*$/.test(dial)))
          throw new Error(`it would dial ${dials.join(' ')}`)
      }, PeerFault)
  }
}

/** Fuzzes dial-back responses, which influence the addresses this node advertises. */
export function dialBackResponses(): Target {
  const claims = ['/ip4/10.0.0.5/tcp/4001', '/ip6/2001:db8::1/tcp/4001']
  const addresses = [
    ...claims,
    '/ip4/11.22.33.44/tcp/4001',
    '/ip4/12.22.33.44/tcp/4001',
    '/ip4/11.22.33.44/tcp/22',
    '/dns4/example.org/tcp/4001'
  ]
  const response = { results: addresses.map(address => ({ address, outcome: 'DIALED' })) }
  return {
    name: 'answers to requests to dial back',
    every: 1,
    feed: dice =>
      accepts(() => {
        const believed = plausibleResults(
          parseMessage(dice.chance(0.9) ? mutateText(dice, response) : JSON.stringify(response), DIAL_BACK.response)
            .results,
          claims,
          false
        ).filter(({ address }) => !claims.includes(address))
        const ips = new Set(believed.map(({ address }) => address.split('/')[2]))
        if (ips.size > 1 || believed.some(({ address }) => !/^\/ip[46]\/[0-9a-f.:]+\/tcp\/4001$/.test(address)))
          throw new Error(`it was believed to be at ${believed.map(({ address }) => address).join(' ')}`)
      }, PeerFault)
  }
}

/** Fuzzes peer lists. Each accepted record must be signed by its peer. */
export async function peerLists(): Promise<Target> {
  const privateKey = await generateKeyPair('Ed25519')
  const peerId = peerIdFromPrivateKey(privateKey)
  const record = Uint8Array.from(
    (
      await RecordEnvelope.seal(
        new PeerRecord({ peerId, multiaddrs: [multiaddr('/ip4/11.22.33.44/tcp/4001')] }),
        privateKey
      )
    ).marshal()
  )
  return {
    name: 'lists of peers',
    every: 20,
    feed: async dice => {
      const records = Array.from({ length: dice.whole(0, 4) }, () =>
        dice.chance(0.3) ? mutateBytes(dice, record) : record
      )
      const list = { records: records.map(bytes => Buffer.from(bytes).toString('base64')) }
      return await acceptsAsync(async () => {
        const told = parseMessage(
          dice.chance(0.5) ? mutateText(dice, list) : JSON.stringify(list),
          PEER_EXCHANGE.response
        )
        for (const { id, multiaddrs } of await readPeers(told.records)) {
          if (!id.equals(peerId) || multiaddrs.length !== 1)
            throw new Error(`nobody signed that ${id.toString()} is at ${multiaddrs.join(' ')}`)
        }
      })
    }
  }
}

/** Fuzzes mDNS packets. None that declares more records than it can hold may reach the library. */
export function localPackets(): Target {
  const sample = announcement('/ip4/192.168.0.2/tcp/4001')
  const MIN_RECORD_BYTES = 11
  return {
    name: 'packets of the local network',
    every: 1,
    feed: dice => {
      const packet = dice.chance(0.8) ? Buffer.from(mutateBytes(dice, sample)) : sample
      if (!isNodeMdnsPacket(packet)) return false
      if (packet.readUInt16BE(6) * MIN_RECORD_BYTES > packet.length) throw new Error('it names too many records')
      return true
    }
  }
}

/** Fuzzes UPnP responses, which any LAN host can send. They must not redirect to another host (SSRF). */
export function routers(): Target {
  const ip = '192.168.0.1'
  const answer = `HTTP/1.1 200 OK\r\nLOCATION: http://${ip}:5000/root.xml\r\n\r\n`
  const description =
    '<service><serviceType>urn:schemas-upnp-org:service:WANIPConnection:1</serviceType>' +
    `<controlURL>http://${ip}/control?a&amp;b</controlURL></service>`
  return {
    name: 'answers of a router',
    every: 1,
    feed: dice => {
      const changed = (text: string): string =>
        dice.chance(0.5) ? Buffer.from(mutateBytes(dice, Buffer.from(text))).toString('latin1') : text
      const location = locationIn(changed(answer), ip)
      const service = location === undefined ? undefined : serviceIn(changed(description), location)
      for (const url of [location, service?.url])
        if (url !== undefined && url.hostname !== ip) throw new Error(`it would ask ${url.href}`)
      return service !== undefined
    }
  }
}

function receipt(seq: number, cumulative: bigint): SignedReceipt {
  return signReceipt(
    {
      payer: 'payer',
      payee: 'payee',
      channel: channelId('payer', 'payee'),
      seq,
      cumulative,
      prevHash: NO_RECEIPT_HASH,
      covers: ['a'.repeat(32)],
      ledger: { seq: 5, hash: 'b'.repeat(64) }
    },
    simulatedSigner('payer')
  )
}

export function receipts(): Target {
  const { body, signature } = receipt(3, 1000n)
  const sample: unknown = JSON.parse(body)
  return {
    name: 'receipts',
    every: 1,
    feed: dice => {
      const changed = dice.chance(0.5)
        ? mutateText(dice, sample)
        : Buffer.from(mutateBytes(dice, Buffer.from(body))).toString('utf8')
      return accepts(() => openReceipt(changed, signature, { verify: () => true }), NightshiftError)
    }
  }
}

/** Lists of result files too long for a message. */
export function resultLists(): Target {
  const list = Array.from({ length: 3 }, (_, i) => ({ path: `out/${i}.bin`, size: i, sha256: String(i).repeat(64) }))
  return {
    name: 'result lists',
    every: 1,
    feed: dice => accepts(() => parseResultList(mutateText(dice, list)), NightshiftError)
  }
}

/** Fuzzes frames from a sandbox runner, which the app may have compromised. */
export function runnerFrames(): Target {
  const frame = (kind: number, payload: Buffer): Buffer => {
    const head = Buffer.alloc(FRAME_HEADER)
    head.writeUInt32LE(payload.length, 0)
    head[4] = kind
    return Buffer.concat([head, payload])
  }
  const file = Buffer.from('\x08\0\0\0\0\0\x07\0out.binthe file')
  return {
    name: 'runner frames',
    every: 1,
    feed: dice => {
      const done = mutateText(dice, { exit: 0, cpuMs: 12, peakBytes: 1000, message: 'ended', stop: 'trap' })
      const whole = Buffer.concat([
        frame(FRAME.stdout, Buffer.from('hello')),
        frame(FRAME.file, dice.chance(0.5) ? file : Buffer.from(mutateBytes(dice, file))),
        frame(FRAME.done, Buffer.from(done))
      ])
      const bytes = dice.chance(0.3) ? Buffer.from(mutateBytes(dice, whole)) : whole
      return accepts(() => {
        const decoder = new FrameDecoder()
        for (let at = 0, step = 0; at < bytes.length; at += step) {
          step = dice.whole(1, 64)
          decoder.push(bytes.subarray(at, at + step), (kind, payload) => {
            if (kind === FRAME.file) parseFile(payload)
            if (kind === FRAME.done) parseDone(payload)
          })
        }
      }, FrameError)
    }
  }
}
