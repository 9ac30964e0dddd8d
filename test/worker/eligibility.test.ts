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
