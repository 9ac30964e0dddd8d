import { expect, it } from 'vitest'
import { pickGpus } from '../../../src/model/gpu-selection.ts'
import type { Offer } from '../../../src/protocol/control.ts'
import { SAMPLES } from '../../network/support/samples.ts'
import { SimulatedNetwork } from '../network.ts'

const OFFER = SAMPLES.find(({ offer }) => offer !== undefined)?.offer as Offer

/** The GPU names that a coordinator retains from an untrusted offer. */
function kept(count: number, model: string): readonly string[] {
  const net = new SimulatedNetwork(1)
  const gpus = Array.from({ length: count }, () => model)
  net.onCoordinator({ kind: 'peer-up', peer: 'x', role: 'worker' })
  net.onCoordinator({ kind: 'message', peer: 'x', message: { offer: { ...OFFER, gpus } } })
  return net.coordinator.workers.get('x')?.offer?.gpus ?? []
}

it('limits untrusted GPU names to short ASCII, since waiting jobs search them every turn', () => {
  const gpus = kept(64, 'İ'.repeat(256))
  expect(gpus).toHaveLength(64)
  expect(gpus.join('')).toMatch(/^[ -~]{0,2048}$/)
})

it.each([
  [16, 'NVIDIA RTX PRO 6000 Blackwell Max-Q Workstation Edition'],
  [64, 'NVIDIA A100-SXM4-80GB']
])('a worker with %i of %s still matches that name', (count, model) => {
  const gpus = kept(count, model).map(name => ({ model: name }))
  expect(pickGpus(gpus, [model.toLowerCase()])).toEqual([{ model }])
})

it('strips newlines from an offer, which could inject lines into reports', () => {
  const net = new SimulatedNetwork(1)
  const text = 'none\nthe job is completed'
  const texts = { isolation: text, operator: text, cpuModel: text, arch: text, numericClass: text }
  const offer = { ...OFFER, ...texts, platforms: [text], runtimes: [text] }
  net.onCoordinator({ kind: 'peer-up', peer: 'x', role: 'worker' })
  net.onCoordinator({ kind: 'message', peer: 'x', message: { offer } })
  const kept = JSON.stringify(net.coordinator.workers.get('x')?.offer)
  expect(kept).toContain('none the job')
  expect(kept).not.toContain('\\n')
})
