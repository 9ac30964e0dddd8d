import { expect, it } from 'vitest'
import { simulatedJob } from '../jobs.ts'
import { SimulatedNetwork } from '../network.ts'

const ID = 'j-aaaaaaaaaaaaaaaa'
const RETRY_MS = 10_000

function lab(options: ConstructorParameters<typeof SimulatedNetwork>[1] = {}): SimulatedNetwork {
  const network = new SimulatedNetwork(1, options)
  Object.assign(network.coordinator.config, { needsInvitation: true })
  return network
}

function addLender(network: SimulatedNetwork, name: string, invitation?: string): void {
  network.addWorker(name, { taskMs: 100, network: name })
  const lentTo = new Map([[network.coordinator.self, { name: 'lab', invitation }]])
  Object.assign(network.worker(name).config, { name, lentTo })
  network.quiet(RETRY_MS)
}

const codesAt = (network: SimulatedNetwork, name: string) =>
  network
    .worker(name)
    .coordinators.get(network.coordinator.self)
    ?.restrictions?.map(({ reason }) => reason.code)

it('gives a worker that nobody let in no work, tells it so, and lists it', () => {
  const network = lab()
  addLender(network, 'stranger')
  const record = simulatedJob(ID, { replicas: 1 })
  network.submit(record, 3)
  network.quiet(60_000)
  expect(record).toMatchObject({ state: 'STALLED', executions: 0, reason: { code: 'NO_WORKERS' } })
  expect(codesAt(network, 'stranger')).toEqual(['NOT_INVITED'])
  expect([...network.coordinator.refused.values()]).toMatchObject([{ peer: 'stranger', name: 'stranger' }])

  network.onCoordinator({ kind: 'admit', peer: 'stranger' })
  network.run(60_000)
  expect(record.state).toBe('COMPLETED')
  expect([codesAt(network, 'stranger'), network.coordinator.refused.size]).toEqual([undefined, 0])
})

it('lets in allowlisted workers and holders of a valid invitation only', () => {
  const network = lab({ trusted: ['friend'] })
  network.onCoordinator({ kind: 'invitations', open: [{ id: 'aa' }, { id: 'bb', expiresAt: network.now }] })
  for (const [name, invitation] of [['friend'], ['invited', 'aa'], ['late', 'bb'], ['guessing', 'cc']] as const)
    addLender(network, name, invitation)
  expect([...network.coordinator.workers.keys()]).toEqual(['friend', 'invited'])
  expect([...network.coordinator.refused.keys()].sort()).toEqual(['guessing', 'late'])
})

it('keeps a volunteer whose invitation is revoked later', () => {
  const network = lab()
  network.onCoordinator({ kind: 'invitations', open: [{ id: 'aa' }] })
  addLender(network, 'early', 'aa')
  network.onCoordinator({ kind: 'invitations', open: [] })
  network.kill('early')
  for (const name of ['early', 'late']) addLender(network, name, 'aa')
  expect([...network.coordinator.workers.keys()]).toEqual(['early'])
})
