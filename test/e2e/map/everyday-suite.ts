import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'
import { fixture, linesOf, type Places, runWith } from './differential.ts'

function placeInTurn(index: number): string {
  if (index % 8 === 0) return 'snapshot'
  return index % 2 === 0 ? 'desktop' : 'laptop'
}

const EVERYDAY = linesOf('everyday-lines.txt').map((line, index) => ({
  ...line,
  placeInCi: line.only || placeInTurn(index)
}))
const DEPENDENT = linesOf('dependent-lines.txt').map(line => ({ ...line, placeInCi: 'desktop' }))

/** The desktop has none of the caller's files or programs. With a snapshot it needs the programs, so it gets them. */
const PLACES = [
  { place: 'laptop', option: '', lines: EVERYDAY },
  { place: 'desktop', option: ' --share all', lines: [...EVERYDAY, ...DEPENDENT] },
  {
    place: 'snapshot',
    option: ' --share snapshot',
    lines: EVERYDAY.filter(({ only }, index) => only === 'snapshot' || index % 4 === 0)
  }
]

export function testEverydayLines(places: Places): void {
  let machines: UserMachines
  beforeAll(async () => {
    machines = await UserMachines.make()
    await machines.output(`parallel --version\n${fixture('everyday-files.sh')}`, { cwd: 'template' })
    await machines.output(fixture('dependent-files.sh'), { cwd: 'template/project' })
    await machines.up()
  })
  afterAll(async () => await machines.close())

  const oracle = new Map<string, Awaited<ReturnType<typeof runWith>>>()

  describe.each(PLACES)('on $place', ({ place, option, lines }) => {
    const map = `nightshift map${option}`

    beforeAll(async () => {
      if (place === 'laptop') return
      await machines.kill('worker')
      await machines.joinDesktop('', { isBare: place === 'desktop' })
    })

    if (places === 'one') {
      it('runs commands there, without root', async () => {
        const script = `touch ~/marker; echo 'id -u; find '~' -maxdepth 1 -name marker | wc -l' >probe.sh
      ${map} --joblog log sh ::: probe.sh; cut -f2 log | tail -1`
        const [uid, seen, host] = (await machines.output(script, { cwd: `probe-${place}` })).split('\n')
        expect(uid).not.toBe('0')
        expect([host, seen]).toEqual([place === 'laptop' ? place : 'desktop', place === 'snapshot' ? '0' : '1'])
      })

      it('loses no earlier result by appending to an ignored file', async () => {
        const script = `echo 'log*' >.gitignore; echo 'echo $1 >>log' >append.sh
      for i in 1 2 3; do ${map} --overwrite sh append.sh ::: $i; done; sort log*`
        expect(await machines.output(script, { cwd: `ignored-${place}` })).toBe('1\n2\n3\n')
      })
    }

    const selected = lines.filter(({ placeInCi }) => (placeInCi === place) === (places === 'one'))
    for (const { script, only, code, message } of selected)
      it.concurrent(`${script}`, async () => {
        const { stderr, ...actual } = await runWith(machines, `${map} --overwrite`, script)
        if (message !== undefined && (only === '' || only === place)) {
          expect(stderr).toMatch(new RegExp(message))
          expect(actual.code, stderr).toBe(code)
          return
        }
        const expected = oracle.get(script) ?? (await runWith(machines, 'parallel --will-cite -k', script))
        oracle.set(script, expected)
        // GNU parallel exits with the number of failures, map with 3
        expect(actual, stderr).toEqual({
          code: expected.code === 0 ? 0 : 3,
          stdout: expected.stdout,
          tree: expected.tree
        })
      })
  })
}
