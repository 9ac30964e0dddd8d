import { expect, it } from 'vitest'
import { resultHash } from '../../src/model/files.ts'
import { newWorkerReputation } from '../../src/verification/worker-reputation.ts'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'
import { fileOf } from './simulated-worker.ts'

const FUZZY = { determinism: 'fuzzy', comparator: 'like.wasm' } as const

it('a liar that keeps the files of an audited lie back gets no lies into later jobs meanwhile', () => {
  const net = new SimulatedNetwork(1, { unchecked: true })
  net.addWorker('liar', { taskMs: 200, slots: 8, lies: ({ chunk }) => chunk % 2 === 0, coalition: 'x', network: 'one' })
  for (let i = 0; i < 3; i++) net.addWorker(`w${i}`, { taskMs: 1000, slots: 1, network: `host ${i}` })
  const handle = net.onCoordinator.bind(net)
  net.onCoordinator = event => {
    const isHeld =
      event.kind === 'results-stored' &&
      event.value === resultHash({ exitCode: 0, files: [fileOf(event.chunk, true, 'x')] }) &&
      net.coordinator.jobs.get(event.jobId)?.chunks[event.chunk]?.state === 'ACTIVE'
    if (!isHeld) handle(event)
  }
  const ids = [...'abcdefgh'].map(letter => `j-${letter.repeat(16)}`)
  for (const id of ids) {
    net.submit({ ...simulatedJob(id, { replicas: undefined, taskTimeout: 2 }, undefined, FUZZY), seed: id }, 16)
    const apps = { [net.coordinator.jobs.get(id)?.appClass ?? '']: { passes: 200, at: net.now } }
    if (id === ids[0])
      for (const name of net.workers.keys())
        net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
    net.quiet(5000)
  }
  net.run(120_000)
  // the first one ends before a lie is drawn
  const done = ids.slice(1).filter(id => net.coordinator.jobs.get(id)?.record.state === 'COMPLETED')
  expect(done.flatMap(id => net.wrong(id))).toEqual([])
  expect(done.length).toBeGreaterThan(2)
})
