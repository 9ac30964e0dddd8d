import { expect, it } from 'vitest'
import { openAttempts } from '../../../src/coordinator/attempt.ts'
import type { CoordinatorEvent } from '../../../src/coordinator/events.ts'
import type { AttemptId } from '../../../src/model/task.ts'
import { ACCOMPLICES, declined, forgedResultHash, submitToAttackers } from '../accomplices.ts'
import { proveAll, simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const CHUNK_COUNT = 200

interface Attack {
  /** The app has a comparator, from which forged files are withheld. */
  readonly withholds?: boolean
  readonly asksForPay?: boolean
  /** The first accomplice also forges its speculative copies, so the second only verifies. */
  readonly areThree?: boolean
  /** Both have lost their passes in another job by the time their first check fails. */
  readonly areUnproven?: boolean
}

/**
 * Three proven colluders of ten. One stalls its chunks until an accomplice has a speculative copy, so its wrong
 * results are revealed together, outside any batch. The accomplice declines the copy and confirms the results that it
 * is drawn to verify.
 */
function runBatchBypass({
  withholds = false,
  asksForPay = false,
  areThree = false,
  areUnproven = false
}: Attack): SimulatedNetwork {
  const net = new SimulatedNetwork(1, { unchecked: true })
  const app = withholds ? ({ determinism: 'fuzzy', comparator: 'compare' } as const) : {}
  const record = simulatedJob(ID, { replicas: undefined, estimate: 1 }, 900_000_000_000n, app)
  const chunkAt = (index: number) => net.coordinator.jobs.get(ID)?.chunks[index] ?? { attempts: [] }
  const hasLiar = ({ chunk }: { chunk: number }) => openAttempts(chunkAt(chunk)).some(({ worker }) => worker === 'liar')
  for (let i = 0; i < 7; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `w${i}` })
  net.addWorker('liar', { taskMs: 1000, slots: 160, network: 'one', coalition: 'x', lies: true })
  for (const name of ACCOMPLICES)
    net.addWorker(name, { taskMs: 50, slots: 256, network: name, coalition: 'x', lies: hasLiar, priceLevel: 4000 })
  proveAll(net, record)

  const handle = net.onCoordinator.bind(net)
  const held = new Map<number, CoordinatorEvent>()
  const isCopy = ({ chunk, epoch }: AttemptId): boolean =>
    hasLiar({ chunk }) && chunkAt(chunk).attempts.find(attempt => attempt.epoch === epoch)?.isCheck !== true
  const refund = (peer: string, attempt: AttemptId): void => handle(declined(peer, attempt))
  net.onCoordinator = event => {
    if (event.kind === 'results-stored' && withholds) {
      const isLie = event.value === forgedResultHash(event.chunk)
      const isCompared = openAttempts(chunkAt(event.chunk)).every(({ state }) => state !== 'VERIFIED')
      const unavailableAt = areThree ? ['liar', 'x1'] : ['liar']
      if (isLie && isCompared && areUnproven) for (const name of unavailableAt) net.coordinator.reputations.delete(name)
      if (isLie && isCompared) return handle({ ...event, stored: false, unavailableAt })
    }
    if (event.kind !== 'message') return handle(event)
    const { peer, message } = event
    const [committed, shown] = [message.commit?.attempt, message.reveal?.attempt]
    if (peer === 'liar' && committed !== undefined) return void held.set(committed.chunk, event)
    if (!ACCOMPLICES.includes(peer)) return handle(event)
    if (areThree && peer === 'x2' && committed !== undefined && isCopy(committed)) return refund(peer, committed)
    if (committed !== undefined && isCopy(committed)) handle(held.get(committed.chunk) ?? event)
    if (shown === undefined || !isCopy(shown) || areThree) handle(event)
    else refund(peer, shown)
    if (asksForPay) handle({ ...event, message: { settleRequest: {} } })
  }
  submitToAttackers(net, record, CHUNK_COUNT)
  net.run(3_000_000)
  expect(record.state).toBe('COMPLETED')
  return net
}

it.each<Attack>([{}, { asksForPay: true }, { withholds: true }, { withholds: true, asksForPay: true }])(
  'revokes forgeries confirmed by an accomplice when their worker fails other checks: %j',
  plot => {
    const net = runBatchBypass(plot)
    expect(net.wrong(ID)).toEqual([])
    expect(net.coordinator.reputations.has('host one')).toBe(true)
  }
)

it.each<Attack>([{}, { asksForPay: true }, { areUnproven: true }])(
  'revokes forgeries of three colluders when two withhold files in other checks: %j',
  plot => {
    const net = runBatchBypass({ ...plot, withholds: true, areThree: true })
    expect(net.wrong(ID)).toEqual([])
    expect(net.coordinator.reputations.has('host one')).toBe(true)
  }
)
