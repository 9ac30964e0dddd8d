import { afterAll, beforeAll, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'

let machines: UserMachines
beforeAll(async () => {
  machines = await UserMachines.make()
})
afterAll(async () => await machines.close())

let directories = 0
async function tested(line: string, options = '') {
  const cwd = `work-${++directories}`
  const command = `nightshift map --trust open --test --output json ${options} '${line}' ::: rome oslo`
  const { code, stdout, stderr } = await machines.run(command, { cwd })
  expect(await machines.output('ls -A', { cwd })).toBe('')
  const report = JSON.parse(stdout) as { options?: string[]; line?: string; error?: { code: string } }
  return { code, stderr, ...report }
}

it('checks the files that agree, and replaces --test in the line', async () => {
  expect(await tested('echo {} >best_{}.txt; date +%N >state_{}.txt; date >&2')).toMatchObject({
    code: 0,
    line: expect.stringMatching(/^nightshift map --trust open --check 'best_\*\.txt' --output json '.*' ::: rome oslo$/)
  })
})

it('allows rounding in the file that another CPU changes, and in no other', async () => {
  const { options } = await tested(
    '[ -n "$GLIBC_TUNABLES" ] && d=7 || d=3; echo {},1.0000000$d | tee {}.csv >{}-2.csv; echo {} 2.5 >{}.txt'
  )
  expect(options).toEqual(['--determinism', 'fuzzy', '--compare', '{"*":{"tolerance":0},"*.csv":{"rounding":true}}'])
})

it('proposes a rule that fits every input, and returns the files that the line does not name', async () => {
  const { options } = await tested(
    '[ -n "$GLIBC_TUNABLES" ] && d=7 || d=3; n={}; echo $n,1.0000000$d >tree.$n; echo $n >info_$n'
  )
  const rules = '{"*":{"tolerance":0},"tree.*":{"rounding":true}}'
  expect(options).toEqual(['--determinism', 'fuzzy', '--compare', rules, '--return', 'info_{}', '--return', 'tree.{}'])
})

it('blames the CPU for a file that repeats on each kind', async () => {
  expect((await tested('echo {} $GLIBC_TUNABLES >{}.txt')).options).toEqual(['--determinism', 'class'])
})

it.each([
  ['a random result', 'echo {} $RANDOM$RANDOM >{}.txt; echo {} >$(rev <<<edis)', ''],
  [
    'a random result beside a constant file',
    'echo $RANDOM$RANDOM | tee $(echo result); echo 1 >$(echo version); : {}',
    ''
  ],
  ['a checked file that differs', 'echo {} >{}.a; date +%N >{}.b', "--check '*.b'"],
  ['a blind rule', '(echo head; date +%N) >{}.a', "--compare-through '*.a=head -1 {}'"]
])('prints no line for %s', async (_, line, options) => {
  const report = await tested(line, options)
  expect([report.code, report.error?.code, report.line]).toEqual([4, 'NS_E_NOT_DETERMINISTIC', undefined])
})

it.each([
  ['NS_E_APP_FAILED', 'echo {}; exit 14', ''],
  ['NS_E_CONFIG', 'echo {} >{}.a', "--check '*.b'"],
  ['NS_E_USAGE', 'echo {}', '--trust private']
])('refuses with %s', async (code, line, options) => {
  expect((await tested(line, options)).error?.code).toBe(code)
})
