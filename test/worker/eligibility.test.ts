import { expect, it } from 'vitest'
import { announceOf, Bench, JOB } from './bench.ts'

it('a stranger does not learn which programs a machine has, and gets no bid that keeps a list of them', () => {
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

it("nor does a member of the owner's coordinator learn it", () => {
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
