import { expect, it } from 'vitest'
import { offeredBy } from '../../src/node/worker-offer.ts'
import type { WorkerOptions } from '../../src/node/worker-options.ts'
import { announceOf, Bench, JOB } from './bench.ts'

it('hides installed programs from an untrusted coordinator', () => {
  const bench = new Bench()
  const tools = { programs: new Set(['ssh']), pythonModules: new Set(['os']), installCommand: '' }
  bench.turn({ kind: 'machine', machine: { tools } })
  bench.meet()
  for (const needs of [{ programs: ['ssh'] }, { programs: ['gpg'] }, { pythonModules: ['os.any'] }]) {
    const announce = announceOf(JOB)
    Object.assign(announce.requirements ?? {}, needs)
    expect(bench.say({ announce }).at(-1)?.noBid?.reason?.code).toBe('NOT_OWN_MACHINE')
  }
})

it('hides installed programs from members of the own coordinator', () => {
  const bench = new Bench()
  bench.state = { ...bench.state, config: { ...bench.state.config, own: new Set([bench.peer]) } }
  const tools = { programs: new Set(['ssh']), pythonModules: new Set(['os']), installCommand: '' }
  bench.turn({ kind: 'machine', machine: { tools } })
  bench.meet()
  const refusalOf = (program: string, whose: { member?: string }): string | undefined => {
    const announce = { ...announceOf(JOB), ...whose }
    Object.assign(announce.requirements ?? {}, { programs: [program] })
    return bench.say({ announce }).at(-1)?.noBid?.reason?.code
  }
  expect(refusalOf('gpg', {})).toBe('PROGRAM_MISSING')
  for (const program of ['gpg', 'ssh']) expect(refusalOf(program, { member: 'eve' })).toBe('NOT_OWN_MACHINE')
})

it.each([
  { isOwn: true, whose: {}, answer: 'bid' },
  { isOwn: true, whose: { member: 'eve' }, answer: 'NOT_OWN_MACHINE' },
  { isOwn: false, whose: {}, answer: 'NOT_OWN_MACHINE' }
])("without a sandbox only the owner's jobs get a bid: %j", ({ isOwn, whose, answer }) => {
  const bench = new Bench()
  const { config, offered } = bench.state
  bench.state = { ...bench.state, config: { ...config, own: new Set(isOwn ? [bench.peer] : []) } }
  const options = { allowProcessIsolation: false, reach: { networkKey: 'key' } } as WorkerOptions
  bench.turn({ kind: 'offered', offered: offeredBy(offered.platforms, false, 'process', options) })
  bench.meet()
  const reply = bench.say({ announce: { ...announceOf(JOB), ...whose } }).at(-1)
  expect(reply?.bid === undefined ? reply?.noBid?.reason?.code : 'bid').toBe(answer)
})
