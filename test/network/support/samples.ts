import type { Message } from '../../../src/protocol/control.ts'

const jobId = 'j-abcdefghijklmn27'
const attempt = { jobId, chunk: 41, epoch: 3 }
const hash = new Uint8Array(32).fill(7)
const reason = { code: 'BUSY', text: '3 leases wait here already' }
const ref = { sha256: hash, size: 5, inline: new Uint8Array([1, 2, 3, 4, 5]) }
const bootId = new Uint8Array(16).fill(9)
const signature = new Uint8Array(64).fill(8)
const claim = { incarnation: 4, bootId, signature }
const receipt = { body: new Uint8Array([123, 125]), signature, countersignature: new Uint8Array() }

const attested = { worker: '12D3KooW', epoch: 3, resultHash: hash, exitCode: 0, signature }
const evidence = {
  jobId,
  chunk: 41,
  coordinator: '12D3KooX',
  inputHash: hash,
  appHash: hash,
  imageDigest: 'sha',
  paramsHash: hash,
  specHash: hash,
  accused: attested,
  witness: { ...attested, worker: '12D3KooY' }
}

/** One valid message of every kind. */
export const SAMPLES: readonly Message[] = [
  { hello: { version: 1, role: 'worker', agent: 'test/1', sentAt: 1_700_000_000_000 } },
  {
    offer: {
      offerSeq: 2,
      slotsTotal: 2,
      cores: 1.5,
      memoryMiB: 512,
      diskMiB: 100,
      gpus: ['x'],
      platforms: ['wasm'],
      isolation: 'process',
      numericClass: 'x64/a',
      priceLevel: 1000,
      operator: 'o',
      validForMs: 1000,
      cpuModel: 'a',
      arch: 'x64',
      runtimes: ['runsc'],
      egress: true,
      bandwidth: 6,
      freeFor: 5,
      speed: 7
    }
  },
  {
    announce: {
      jobId,
      round: 1,
      requirements: {
        platform: 'wasm',
        minCores: 1,
        minMemoryMiB: 1,
        minDiskMiB: 1,
        gpus: ['x'],
        isolation: 'process',
        network: 'none',
        gpuCount: 1,
        arch: 'x64',
        runtime: 'runsc',
        image: 'docker.io/library/x:1',
        programs: [],
        pythonModules: []
      },
      workMs: 5,
      chunksPending: 3,
      trust: 'open',
      maxPrice: 5n,
      appHash: 'abc',
      appName: 'app',
      member: '0123456789abcdef'
    }
  },
  { bid: { jobId, round: 1, price: 12n, slots: 2, validForMs: 1000 } },
  { noBid: { jobId, round: 1, reason, extraPrice: 7n } },
  { roundResult: { jobId, round: 1, outcome: 'lost', term: 'price', byUnits: 5n, byPerMille: 250, reason } },
  { lease: { attempt, incarnation: 1, spec: ref, input: ref, price: 4n, chunkSeed: hash, lotHash: hash } },
  { leaseAck: { attempt } },
  { decline: { attempt, reason } },
  { heartbeat: { live: [attempt], sentAtMs: 1_800_000_000_000 } },
  { heartbeatAck: { unknown: [attempt], ttlMs: 10_000, sentAtMs: 1_800_000_000_000 } },
  {
    heartbeatAck: {
      unknown: [],
      ttlMs: 1,
      sentAtMs: 0,
      progress: { jobs: [{ jobId: attempt.jobId, done: 1, total: 2 }] }
    }
  },
  { recall: { attempt, reason } },
  { commit: { attempt, commitment: hash } },
  { commitAck: { attempt } },
  { revealRequest: { merkleRoot: hash, attempts: [attempt, { ...attempt, chunk: 42 }], drawFollows: true } },
  {
    reveal: {
      attempt,
      resultHash: hash,
      nonce: hash,
      exitCode: 0,
      files: [{ path: 'a/b', content: ref }],
      usage: { wallMs: 1, cpuMs: 2, peakMemoryBytes: 3, outputBytes: 5 },
      attestation: signature
    }
  },
  { reveal: { attempt, resultHash: hash, nonce: hash, exitCode: 0, files: [], fileList: ref, attestation: signature } },
  { failed: { attempt, failureClass: 'app', reason, exitCode: 3, stderrTail: 'oh' } },
  { resume: { live: [attempt], receipt, seen: claim } },
  { verdict: { attempt, accepted: true, reason, amount: 4n, evidence } },
  { resumeReply: { drop: [attempt], claim, receiptSeq: 3, receiptHash: hash } },
  { drain: {} },
  { log: { attempt, stream: 'stdout', text: 'hello' } },
  { receipt: { ...receipt, countersignature: signature } },
  { receiptAck: { seq: 3, hash, signature } },
  { settleRequest: {} },
  { refusal: { reason, seen: claim } },
  { draw: { jobId, merkleRoot: hash, lots: [hash, hash], drawn: [1] } }
]
