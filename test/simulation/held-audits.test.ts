import { expect, it } from 'vitest'
import { resultHash } from '../../src/model/files.ts'
import { newWorkerReputation } from '../../src/verification/worker-reputation.ts'
import { simulatedJob } from './jobs.ts'
import { SimulatedNetwork } from './network.ts'
import { fileOf } from './simulated-worker.ts'

const FUZZY = { determinism: 'fuzzy', comparator: 'like.wasm' } as const

/** Eight short jobs, one after the other, with a proven liar that keeps the files of its audited lies back. */
function submitJobs(timeoutOf: (place: number) => number): { net: SimulatedNetwork; ids: readonly string[] } {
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
  for (const [place, id] of ids.entries()) {
    const config = { replicas: undefined, taskTimeout: timeoutOf(place) }
    net.submit({ ...simulatedJob(id, config, undefined, FUZZY), seed: id }, 16)
    const apps = { [net.coordinator.jobs.get(id)?.appClass ?? '']: { passes: 200, at: net.now } }
    if (id === ids[0])
      for (const name of net.workers.keys())
        net.coordinator.reputations.set(name, { ...newWorkerReputation(name), apps })
    net.quiet(5000)
  }
  return { net, ids }
}

it('a liar that keeps the files of an audited lie back gets no lies into later jobs meanwhile', () => {
  const { net, ids } = submitJobs(() => 2)
  net.run(120_000)
  // the first one ends before a lie is drawn
  const done = ids.slice(1).filter(id => net.coordinator.jobs.get(id)?.record.state === 'COMPLETED')
  expect(done.flatMap(id => net.wrong(id))).toEqual([])
  expect(done.length).toBeGreaterThan(2)
})

it('a job that waits for those files says so, and is not held up for as long as the job that is owed them', () => {
  const { net, ids } = submitJobs(place => (place < 4 ? 86_400 : 20))
  net.quiet(55_000)
  const waiting = ids.filter(id => net.coordinator.jobs.get(id)?.record.reason?.code === 'RESULT_UNAVAILABLE')
  expect(waiting).not.toEqual([])
  net.run(300_000, ({ record }) => !waiting.includes(record.id) || record.state === 'COMPLETED')
  for (const id of waiting)
    expect([net.coordinator.jobs.get(id)?.record.state, net.wrong(id)]).toEqual(['COMPLETED', []])
})
