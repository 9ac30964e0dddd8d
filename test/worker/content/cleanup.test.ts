import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { cancelledFailure, withoutRun } from '../../../src/runtime/failures.ts'
import { holdIdOf } from '../../../src/ledger/accounts.ts'
import { signIncarnation } from '../../../src/ledger/incarnation.ts'
import { BASE_CREDIT, issueReceipt, newPayerChannel, owe } from '../../../src/ledger/payment-channel.ts'
import { incarnationToWire, receiptToWire } from '../../../src/ledger/payment-receipt.ts'
import type { Message } from '../../../src/protocol/control.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { isFinished, type LeasedTask } from '../../../src/worker/attempts.ts'
import { LeaseInbox, WorkerEffectRunner } from '../../../src/worker/effect-runner.ts'
import { IDLE_CONDITIONS } from '../../../src/worker/owner/allowance.ts'
import { rulesOf } from '../../../src/worker/owner/settings.ts'
import { initialWorkerState, type WorkerEvent, type WorkerState, WorkerTurn } from '../../../src/worker/state.ts'
import { finishWorkerTurn, handleWorkerEvent } from '../../../src/worker/worker.ts'
import { idleTransport } from '../../support/idle-transport.ts'
import { namedSigner } from '../../support/signer.ts'
import { announceOf } from '../bench.ts'
import { TwoStores } from '../support.ts'

const PEER = 'coordinator'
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

/** The real core and effect runner over real stores, driven turn by turn. */
class Worker {
  readonly stores: TwoStores
  readonly state: WorkerState = initialWorkerState(
    namedSigner('worker'),
    {
      slots: 4,
      priceLevel: 1,
      isolation: 'namespaces',
      operator: '',
      hardware: HARDWARE,
      memoryMiB: 1024,
      cores: 4,
      creditLimit: BASE_CREDIT
    },
    { platforms: ['wasm'], runtimes: [], egress: false }
  )

  #paid = newPayerChannel(PEER, 'worker')

  readonly #effects: WorkerEffectRunner
  #posted: WorkerEvent[] = []
  #wake: () => void = () => undefined

  constructor(stores: TwoStores) {
    this.stores = stores
    this.#effects = new WorkerEffectRunner({
      blobs: stores.here,
      locks: stores.holds,
      runner: stores.runner,
      admission: stores.admission,
      executors: new Map(),
      hook: {},
      log: createLogger('silent'),
      isNeeded: (sha256, size) => this.state.attempts.isReferenced(sha256, size),
      transport: idleTransport('worker'),
      post: event => {
        this.#posted.push(event)
        this.#wake()
      }
    })
  }

  async turn(...events: WorkerEvent[]): Promise<void> {
    const turn = new WorkerTurn(this.state, 0)
    for (const event of events) handleWorkerEvent(turn, event)
    finishWorkerTurn(turn)
    await this.#effects.runEffects(turn)
  }

  /** The receipt that pays for one attempt. */
  paid({ id, price }: LeasedTask): WorkerEvent {
    const { channel, issued } = issueReceipt(
      owe(this.#paid, [{ holdId: holdIdOf(id), amount: price }]),
      { seq: 1, hash: '0'.repeat(64) },
      namedSigner(PEER)
    )
    if (issued === undefined) throw new Error('no receipt was issued')
    this.#paid = channel
    return message({ receipt: receiptToWire(issued) })
  }

  /** Waits for a task to finish and handles it in one turn with `events`. */
  async taskDone(...events: WorkerEvent[]): Promise<void> {
    if (this.#posted.length === 0)
      await new Promise<void>(resolve => {
        this.#wake = resolve
      })
    const posted = this.#posted
    this.#posted = []
    await this.turn(...posted, ...events)
  }
}

function message(body: Message): WorkerEvent {
  return { kind: 'message', peer: PEER, message: body }
}

function leaseOf({ id, spec, input }: LeasedTask): WorkerEvent {
  const wire = (ref: { sha256: string; size: number }) => ({
    sha256: Uint8Array.from(Buffer.from(ref.sha256, 'hex')),
    size: ref.size,
    inline: new Uint8Array()
  })
  return message({
    lease: {
      attempt: id,
      incarnation: 1,
      spec: wire(spec),
      input: wire(input),
      price: 1n,
      mostMs: 1,
      chunkSeed: new Uint8Array(32),
      lotHash: new Uint8Array(32)
    }
  })
}

const claim = incarnationToWire(signIncarnation(1, '0'.repeat(32), namedSigner(PEER)))
const agreed = message({ resumeReply: { drop: [], claim, receiptSeq: 0, receiptHash: new Uint8Array() } })
const recalled = ({ id }: LeasedTask): WorkerEvent => message({ recall: { attempt: id, reason: undefined } })

describe('worker content cleanup', () => {
  let stores: TwoStores
  let worker: Worker
  beforeEach(async () => {
    stores = await TwoStores.open()
    worker = new Worker(stores)
    await worker.turn({ kind: 'peer-up', peer: PEER, role: 'coordinator' })
    await worker.turn(agreed)
    await worker.turn(message({ announce: announceOf('j-aaaaaaaaaaaaaaaa') }))
  })

  afterEach(async () => {
    await stores.close()
  })

  /** Waits for deletions in progress. */
  async function settled(...hashes: string[]): Promise<void> {
    for (const sha256 of hashes) {
      await stores.holds.lock('test', sha256)
      stores.holds.unlock('test')
    }
  }

  it('keeps an input needed by a lease in the same turn', async () => {
    const spec = await stores.spec()
    const [first, second] = [await stores.attempt(0, spec, 'same'), await stores.attempt(1, spec, 'same')]
    await worker.turn(leaseOf(first))
    await worker.taskDone()
    await worker.turn(worker.paid(first), leaseOf(second))
    await settled(second.input.sha256)
    expect(await stores.here.has(second.input.sha256)).toBe(true)
    await worker.taskDone()
    await worker.turn(worker.paid(second))
    await settled(second.input.sha256)
    expect(await stores.here.has(second.input.sha256)).toBe(false)
  })

  it('keeps a result that another task has produced but not yet reported', async () => {
    const spec = await stores.spec()
    const [first, second] = [await stores.attempt(0, spec), await stores.attempt(1, spec)]
    await worker.turn(leaseOf(first))
    await worker.taskDone()
    const done = worker.state.attempts.get(`${PEER}/${first.id.jobId}/0/1`)
    const result = done !== undefined && isFinished(done) ? (done.outcome.files[0]?.sha256 ?? '') : ''
    expect(await stores.here.has(result)).toBe(true)
    let made: () => void = () => undefined
    const isMade = new Promise<void>(resolve => {
      made = resolve
    })
    let finish: () => void = () => undefined
    const mayFinish = new Promise<void>(resolve => {
      finish = resolve
    })
    stores.hook = {
      afterRun: async usage => {
        made()
        await mayFinish
        return usage
      }
    }
    await worker.turn(leaseOf(second))
    await isMade
    await worker.turn(worker.paid(first))
    await settled(result)
    expect(await stores.here.has(result)).toBe(true)
    finish()
    await worker.taskDone()
    expect(worker.state.attempts.get(`${PEER}/${second.id.jobId}/1/1`)?.state).toBe('COMMITTED')
    await worker.turn(worker.paid(second))
    await settled(result)
    expect(await stores.here.has(result)).toBe(false)
  })

  it.each(['spec', 'input'])('deletes a result whose hash another lease claims as its empty %s', async field => {
    const first = await stores.attempt(0, await stores.spec())
    await worker.turn(leaseOf(first))
    await worker.taskDone()
    const { sha256 } = await stores.there.put(Buffer.from('done'))
    const second = { ...(await stores.attempt(1, first.spec)), [field]: { sha256, size: 0 } }
    await worker.turn(leaseOf(second), recalled(first))
    await settled(sha256)
    expect(await stores.here.has(sha256)).toBe(false)
    await worker.taskDone()
  })

  it.each(['waits', 'is being fetched'])('deletes content claimed with a false size by a lease that %s', async how => {
    const first = await stores.attempt(0, await stores.spec())
    await worker.turn(leaseOf(first))
    await worker.taskDone()
    const done = await stores.there.put(Buffer.from('done'))
    let fetches = 0
    stores.onFetch = async () => {
      fetches++
      await new Promise(() => undefined)
    }
    const before = how === 'waits' ? 100 : 0
    for (let chunk = 1; chunk <= before; chunk++) await worker.turn(leaseOf(await stores.attempt(chunk, first.spec)))
    await worker.turn(leaseOf({ ...(await stores.attempt(before + 1, first.spec)), input: { ...done, size: 1 } }))
    expect([...worker.state.attempts.values()].at(-1)?.state).toBe(how === 'waits' ? 'QUEUED' : 'RUNNING')
    await vi.waitFor(() => expect(fetches).toBeGreaterThan(0))
    await worker.turn(recalled(first))
    await settled(done.sha256)
    expect(await stores.here.has(done.sha256)).toBe(false)
  })

  it('keeps the input of a queued lease', async () => {
    const first = await stores.attempt(0, await stores.spec())
    await worker.turn(leaseOf(first))
    await worker.taskDone()
    stores.onFetch = async () => await new Promise(() => undefined)
    for (let chunk = 1; chunk <= 100; chunk++) await worker.turn(leaseOf(await stores.attempt(chunk, first.spec)))
    await worker.turn(leaseOf({ ...first, id: { ...first.id, chunk: 101 } }), recalled(first))
    await settled(first.input.sha256)
    expect(await stores.here.has(first.input.sha256)).toBe(true)
  })

  it('deletes the inline content of declined leases', async () => {
    const [offered, unknown] = [await stores.attempt(0, await stores.spec()), 'j-bbbbbbbbbbbbbbbb']
    const posted: Promise<void>[] = []
    const inbox = new LeaseInbox({
      state: worker.state,
      blobs: stores.here,
      locks: stores.holds,
      given: stores.given,
      log: createLogger('silent'),
      post: event => posted.push(worker.turn(event))
    })
    const inputs: string[] = []
    const lease = (peer: string, jobId: string, price: bigint): void => {
      const inline = new Uint8Array(randomBytes(1000))
      const sha256 = createHash('sha256').update(inline).digest()
      inputs.push(sha256.toString('hex'))
      const { message } = leaseOf({ ...offered, id: { ...offered.id, jobId } }) as { message: Message }
      const input = { sha256: Uint8Array.from(sha256), size: 1000, inline }
      inbox.receive({ peer, messages: [{ lease: { ...message.lease!, input, price } }] })
    }
    lease('stranger', offered.id.jobId, 1n)
    lease(PEER, unknown, 1n)
    lease(PEER, offered.id.jobId, 0n)
    await vi.waitFor(() => expect(posted).toHaveLength(3))
    await Promise.all(posted)
    await settled(...inputs)
    for (const sha256 of inputs) expect(await stores.here.has(sha256)).toBe(false)
  })

  it('deletes inline content that arrives during its own deletion', async () => {
    const { here, holds, given } = stores
    const inline = new Uint8Array(randomBytes(1000))
    const { sha256 } = await here.put(inline)
    const { message } = leaseOf(await stores.attempt(0, await stores.spec())) as { message: Message }
    // Deletion takes several steps; the content is gone after the first.
    const deletion = holds.delete(sha256, async () => {
      await here.delete(sha256)
      await new Promise(resolve => setTimeout(resolve, 200))
    })
    await vi.waitFor(async () => expect(await here.has(sha256)).toBe(false), { interval: 1 })
    const input = { sha256: Uint8Array.from(Buffer.from(sha256, 'hex')), size: 1000, inline }
    await new Promise<void>(resolve => {
      const post = (event: WorkerEvent): void => resolve(worker.turn(event))
      const log = createLogger('silent')
      const inbox = new LeaseInbox({ state: worker.state, blobs: here, locks: holds, given, log, post })
      inbox.receive({ peer: PEER, messages: [{ lease: { ...message.lease!, input, price: 0n } }] })
    })
    await deletion
    await settled(sha256)
    expect(await here.has(sha256)).toBe(false)
  })

  it("deletes a recalled task's inputs and outputs once it exits", async () => {
    const attempt = await stores.attempt(0, await stores.spec())
    let made: () => void = () => undefined
    const isMade = new Promise<void>(resolve => {
      made = resolve
    })
    stores.hook = {
      afterRun: async (usage, signal) => {
        made()
        await new Promise<void>(resolve => {
          signal.addEventListener('abort', () => {
            resolve()
          })
        })
        return usage
      }
    }
    await worker.turn(leaseOf(attempt))
    await isMade
    const content = stores.holds.lockedBy(`${PEER}/${attempt.id.jobId}/0/1`)
    expect(content).toHaveLength(2)
    await worker.turn(recalled(attempt))
    await worker.taskDone()
    await settled(...content)
    for (const sha256 of content) expect(await stores.here.has(sha256)).toBe(false)
  })
})

describe('tasks queued in a sandbox', () => {
  const rules = (more = {}) => rulesOf({ profile: 'always', idle: { memory: 100 }, ...more })
  const denied: WorkerEvent = { kind: 'owner', news: { rules: rules({ coordinators: { deny: [PEER] } }) } }
  const seen = { ...IDLE_CONDITIONS, diskBytes: 2 ** 40 }

  /** A worker with two sandbox slots and apps that run until aborted. */
  async function busyWorker(): Promise<Worker> {
    const stores = await TwoStores.open()
    onTestFinished(async () => await stores.close())
    stores.outcome = withoutRun(cancelledFailure())
    stores.app = async (_, { signal }) => await once(signal, 'abort').then(() => ({}))
    const worker = new Worker(stores)
    await worker.turn({ kind: 'peer-up', peer: PEER, role: 'coordinator' })
    await worker.turn(agreed, message({ announce: announceOf('j-aaaaaaaaaaaaaaaa') }))
    return worker
  }

  it.each<[string, WorkerEvent]>([
    ['their coordinator is denied', denied],
    ['their app is denied', { kind: 'owner', news: { rules: rules({ apps: { deny: ['*'] } }) } }],
    ['the disk space is used up', { kind: 'owner', news: { rules: rules(), seen } }],
    ['the worker is to finish', { kind: 'owner', news: { rules: rules(), command: { kind: 'finish' } } }],
    ['the worker is to drain', { kind: 'drain' }]
  ])('are released when %s, while running ones continue', async (_, event) => {
    const worker = await busyWorker()
    const { stores, state } = worker
    for (const chunk of [0, 1, 2, 3]) {
      await worker.turn(leaseOf(await stores.attempt(chunk, await stores.spec())))
      await vi.waitFor(() => expect(stores.tasks).toHaveLength(chunk + 1))
    }
    await worker.turn(event)
    while (state.attempts.size > 2) await worker.taskDone()
    expect([...state.attempts.values()].map(({ id }) => id.chunk)).toEqual([0, 1])
  })

  it('are released when their app is denied after the bid is gone', async () => {
    const worker = await busyWorker()
    const { stores, state } = worker
    for (const chunk of [0, 1, 2]) {
      await worker.turn(leaseOf(await stores.attempt(chunk, await stores.spec())))
      await vi.waitFor(() => expect(stores.tasks).toHaveLength(chunk + 1))
    }
    const withdraw = vi.spyOn(stores.runner, 'withdraw')
    await worker.turn({ kind: 'peer-down', peer: PEER })
    await worker.turn({ kind: 'owner', news: { rules: rules({ apps: { deny: ['*'] } }) } })
    expect(withdraw).toHaveBeenCalled()
    await worker.taskDone()
    expect(state.attempts.size).toBe(2)
  })

  it('do not start if their coordinator is denied during the input fetch', async () => {
    const worker = await busyWorker()
    const { stores } = worker
    const task = await stores.attempt(0, await stores.spec())
    stores.onFetch = async ({ sha256 }) => (sha256 === task.input.sha256 ? await worker.turn(denied) : undefined)
    await worker.turn(leaseOf(task))
    await worker.taskDone()
    expect(stores.tasks).toEqual([])
  })
})
