import { describe, expect, it } from 'vitest'
import { handleCoordinatorEvent } from '../../../src/coordinator/coordinator.ts'
import { Turn } from '../../../src/coordinator/turn.ts'
import { LIMITS } from '../../../src/model/limits.ts'
import type { Attempt } from '../../../src/protocol/control.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const MIB = 1024 ** 2

/** Runs a job whose tasks each print these texts. Returns the texts that are kept, by worker. */
function retainedLogs(texts: readonly string[], hosts: Readonly<Record<string, string>>, trusted: string[] = []) {
  const net = new SimulatedNetwork(1, { unchecked: true, trusted })
  const kept = new Map(Object.keys(hosts).map(name => [name, [] as string[]]))
  const print = (peer: string, attempt: Attempt): void => {
    const turn = new Turn(net.coordinator, net.now)
    for (const text of texts)
      handleCoordinatorEvent(turn, { kind: 'message', peer, message: { log: { attempt, stream: 'stdout', text } } })
    for (const effect of turn.effects) if (effect.kind === 'log') kept.get(peer)?.push(effect.text)
  }
  const onWorker = net.onWorker.bind(net)
  net.onWorker = (name, event) => {
    if (event.kind === 'message' && event.message.lease?.attempt !== undefined) print(name, event.message.lease.attempt)
    onWorker(name, event)
  }
  for (const [name, network] of Object.entries(hosts)) net.addWorker(name, { taskMs: 10, network })
  net.submit(simulatedJob(ID, { replicas: 1 }, 10n ** 11n), 100)
  net.run(60_000)
  expect(net.coordinator.jobs.get(ID)?.record.state).toBe('COMPLETED')
  return kept
}

const bytesOf = (texts: readonly string[] = []): number =>
  texts.reduce((sum, text) => sum + Buffer.byteLength(JSON.stringify(text)) + 130, 0)

describe('the job log quota', () => {
  const escaped = Array<string>(2).fill('\u0001'.repeat(LIMITS.attemptLogBytes))

  it.each([
    ['text that grows sixfold when escaped', escaped],
    ['single letters', Array<string>(5000).fill('x')]
  ])('limits %s across all keys of a host', (_, texts) => {
    const all = [...retainedLogs(texts, { a: 'one', b: 'one', c: 'one' }).values()].flat()
    expect(bytesOf(all)).toBeLessThan(35 * MIB)
    expect(all.join('')).toContain('[log cut here')
  })

  it('allows the full per-result output of an untrusted worker', () => {
    const texts = Array<string>(32).fill('a line\n'.repeat(585))
    expect(retainedLogs(texts, { a: 'one' }).get('a')).toHaveLength(100 * texts.length)
  })

  it('does not apply to allowlisted workers', () => {
    expect(retainedLogs(escaped, { a: 'one' }, ['a']).get('a')).toHaveLength(200)
  })
})
