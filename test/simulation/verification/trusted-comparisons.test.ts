import { expect, it } from 'vitest'
import { isBanned } from '../../../src/verification/worker-reputation.ts'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'
import { readReceipt, receiptOf } from '../receipt.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'

/** Runs a job with a comparator, whose correct results differ bitwise between workers. */
function runFuzzyJob(net: SimulatedNetwork) {
  const record = simulatedJob(ID, { estimate: 1 }, 900_000_000_000n, { determinism: 'fuzzy', comparator: 'alike' })
  delete record.spec.config.replicas
  net.quiet(300)
  net.submit(record, 40)
  net.run(600_000)
  expect(record.state).toBe('COMPLETED')
  return record
}

it.each(['named', 'own'])('bans a malicious worker contradicted by a trusted one (%s)', async kind => {
  const net = new SimulatedNetwork(1, { unchecked: true, trusted: kind === 'named' ? ['t'] : [], bits: 'here' })
  net.addWorker('t', { taskMs: 1000, slots: 2, network: 't', bits: 't' })
  if (kind === 'own') net.onCoordinator({ kind: 'own-machine', peer: 't', isOwn: true })
  net.addWorker('x', { taskMs: 10, slots: 4, network: 'x', lies: true })
  const record = runFuzzyJob(net)
  const attacker = net.coordinator.reputations.get('x')
  expect(attacker !== undefined && isBanned(attacker, net.now, 'app sim')).toBe(true)
  expect(net.worker('t').earnings.get('coordinator')?.rejected).toBe(0)
  expect(record.checks.disagreements).toBe(0)
  expect(net.wrong(ID)).toEqual([])
  expect(readReceipt(await receiptOf(net, ID)).chunks).toHaveLength(40)
})

it('strikes the trusted worker, not the untrusted one, if the reference run contradicts it', () => {
  const net = new SimulatedNetwork(1, { unchecked: true, trusted: ['t'], bits: 'here' })
  net.addWorker('t', { taskMs: 1000, slots: 2, network: 't', lies: true })
  for (const name of ['a', 'b']) net.addWorker(name, { taskMs: 10, slots: 4, network: name, bits: name })
  runFuzzyJob(net)
  expect(new Set(net.coordinator.incidents.map(({ worker }) => worker))).toEqual(new Set(['t']))
  for (const name of ['a', 'b']) expect(net.worker(name).earnings.get('coordinator')?.rejected).toBe(0)
})
