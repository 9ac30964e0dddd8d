import { signIncarnation } from '../../src/ledger/incarnation.ts'
import { incarnationToWire } from '../../src/ledger/payment-receipt.ts'
import { UNITS_PER_BYC } from '../../src/model/bytechip.ts'
import type { FileRef } from '../../src/model/files.ts'
import type { Announce, Message } from '../../src/protocol/control.ts'
import { merkleRoot } from '../../src/util/merkle-tree.ts'
import { coordinatorAccounts } from '../../src/worker/reports.ts'
import { initialWorkerState, type WorkerEvent, type WorkerState, WorkerTurn } from '../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../../src/worker/worker.ts'
import { namedSigner } from '../support/signer.ts'

const HARDWARE = {
  cores: 4,
  cpuModel: 'sim',
  arch: 'x64',
  platform: 'linux',
  memoryMiB: 8192,
  memoryAvailableMiB: 8192,
  diskFreeMiB: 10_000,
  gpus: []
}
export const JOB = 'j-aaaaaaaaaaaaaaaa'

interface LeaseTerms {
  readonly jobId?: string
  readonly mostMs?: number
  readonly showAtOnce?: boolean
  readonly inputHash?: Uint8Array<ArrayBuffer>
}

/** The real worker core, driven turn by turn. It bids one unit per millisecond of work. */
export class Bench {
  state: WorkerState
  now = 1_000_000
  sent: Message[] = []
  /** The coordinator that messages come from. */
  peer = 'c'
  disconnected: string[] = []
  /** Simulated database contents. */
  readonly stored = new Map<string, string>()

  constructor(slots = 4) {
    this.state = fresh(slots)
  }

  turn(...events: WorkerEvent[]): readonly Message[] {
    const turn = new WorkerTurn(this.state, this.now)
    for (const event of events) handleWorkerEvent(turn, event)
    finishWorkerTurn(turn)
    for (const effect of turn.effects) if (effect.kind === 'disconnect') this.disconnected.push(effect.peer)
    for (const { key, value } of turn.writes()) {
      if (value === undefined) this.stored.delete(key)
      else this.stored.set(key, value)
    }
    this.sent = turn.sends.map(({ message }) => message)
    return this.sent
  }

  say(message: Message): readonly Message[] {
    return this.turn({ kind: 'message', peer: this.peer, message })
  }

  /** @param network the coordinator's host network, if it is untrusted */
  meet(receiptSeq = 0, receiptHash = '', network?: string): readonly Message[] {
    this.turn({ kind: 'peer-up', peer: this.peer, role: 'coordinator', ...(network === undefined ? {} : { network }) })
    const said = this.say({
      resumeReply: {
        drop: [],
        claim: incarnationToWire(signIncarnation(1, '0'.repeat(32), namedSigner(this.peer))),
        receiptSeq,
        receiptHash: Uint8Array.fromHex(receiptHash)
      }
    })
    this.say({ announce: announceOf(JOB) })
    return said
  }

  /** Overrides the worker's recorded bid for a job. */
  bid(price: bigint, workMs: number, jobId = JOB): void {
    const bids = this.state.coordinators.get(this.peer)?.bids
    const bid = bids?.get(jobId)
    if (bid !== undefined) bids?.set(jobId, { ...bid, price, announce: { ...bid.announce, workMs } })
  }

  /**
   * Sends a lease and returns the worker's response.
   * @param mostMs defaults to 1 ms, with the bid adjusted to match the price
   */
  lease(
    chunk: number,
    price: bigint,
    inputBytes = 1,
    { jobId = JOB, mostMs, showAtOnce = false, inputHash = new Uint8Array(32) }: LeaseTerms = {}
  ): Message | undefined {
    if (mostMs === undefined && price > 1n) this.bid(price, 1, jobId)
    const ref = { sha256: new Uint8Array(32), size: 1, inline: new Uint8Array() }
    return this.say({
      lease: {
        attempt: { jobId, chunk, epoch: 1 },
        incarnation: 1,
        spec: ref,
        input: { ...ref, sha256: inputHash, size: inputBytes },
        price,
        mostMs: mostMs ?? 1,
        chunkSeed: new Uint8Array(32),
        lotHash: new Uint8Array(32),
        ...(showAtOnce ? { showAtOnce } : {})
      }
    }).at(-1)
  }

  finish(chunk: number, ranMs = 1, cpuMs = ranMs, outputBytes = 0, files: readonly FileRef[] = [], jobId = JOB): void {
    this.turn({
      kind: 'task-done',
      key: `${this.peer}/${jobId}/${chunk}/1`,
      content: [],
      result: {
        ok: true,
        value: 'a'.repeat(64),
        files,
        ran: { appHash: '', paramsHash: '' },
        usage: { wallMs: ranMs, cpuMs, peakMemoryBytes: 1, outputBytes },
        nonce: 'b'.repeat(64)
      }
    })
  }

  /** Requests the reveal of the result just committed. */
  see(chunk: number): readonly Message[] {
    const commitment = this.sent.find(({ commit }) => commit !== undefined)?.commit?.commitment
    return this.say({
      revealRequest: {
        merkleRoot: Uint8Array.from(merkleRoot([commitment ?? new Uint8Array()])),
        attempts: [{ jobId: JOB, chunk, epoch: 1 }],
        drawFollows: false
      }
    })
  }

  get account() {
    return coordinatorAccounts(this.state, this.now)[0]
  }
}

function fresh(slots: number): WorkerState {
  return initialWorkerState(
    namedSigner('w'),
    {
      slots,
      priceLevel: 1,
      isolation: 'namespaces',
      operator: '',
      hardware: HARDWARE,
      memoryMiB: 2048,
      cores: 4,
      creditLimit: UNITS_PER_BYC
    },
    { platforms: ['wasm'], runtimes: [], egress: false }
  )
}

/** Announces a job with 1 ms of work. */
export function announceOf(jobId: string, round = 1, minDiskMiB = 0): Announce {
  return {
    jobId,
    round,
    workMs: 1,
    chunksPending: 1,
    trust: 'open',
    maxPrice: 1000n,
    appHash: '',
    appName: '',
    requirements: {
      platform: 'wasm',
      minCores: 0,
      minMemoryMiB: 512,
      minDiskMiB,
      gpus: [],
      isolation: 'process',
      network: 'none',
      gpuCount: 0,
      arch: '',
      runtime: '',
      image: '',
      programs: [],
      pythonModules: []
    }
  }
}
