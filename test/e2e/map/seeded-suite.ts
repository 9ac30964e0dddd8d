import type { ChildProcess } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'
import { fixture, linesOf, runWith } from './differential.ts'
import type { Case } from './seeded-effects.ts'

const IS_ROOT = process.getuid?.() === 0
const ORDERS = ['abc', 'acb', 'bac', 'bca', 'cab', 'cba']
const BACKUP = /\.old(-\d+)?[ /]/
/** A command that has connected cannot move to a file that its machine does not get, nor run again after a conflict. */
const NAMED_REFUSAL = /not started again.*--(share|basefile)|would repeat its requests.*--in-place/

/** Each run has a directory, whose name also sets its files in /tmp and the cache and its path on the server apart. */
const forEachEffect = (parts: readonly string[]): string =>
  ['run=${PWD##*/}', ...parts.map((part, i) => `e=e${i}; t=/tmp/$run-$e; c=~/.cache/$run-$e\n${part}`)].join('\n')

const scriptOf = ({ effects, failing }: Case): string => `#!/bin/bash
say() { echo "$e $1"; }
post() { curl -s -d "$e $1" $U/$run; }
sleep $PAUSE
${forEachEffect(effects.map(({ line }) => line))}
[ $1 != '${failing}' ]`

/** Prints a line for each file, request and line of output. Each begins with the name of its effect. */
const DESCRIBE = String.raw`run=$(basename $PWD)
rm -rf /tmp/$run-*.old* ~/.cache/$run-*.old*; find . -depth -name '*.old*' -exec rm -r {} +
for f in /tmp/$run-* ~/.cache/$run-*; do [ ! -e $f ] || mv $f $(echo $f | sed "s,.*/$run-,,").outside; done
find . -mindepth 1 -printf '%P %y %m %l' \( -type f -printf ' %n ' -exec sed -z 's/\n/,/g' {} \; -o -true \) -printf '\n'
getfattr -hRd -m '^user|acl' -e hex . | awk '/^# file/ { file = $3; next } NF { print file, $0 }'
curl -s $U/$run | sed 's/$/ posted/'; sed 's/$/ printed/' ../$run.out`

/** Compares `map`, without options, with GNU parallel: for generated scripts, and for lines as people type them. */
export function testAgainstParallel(cases: readonly Case[], oneLinersOn: readonly string[]): void {
  let machines: UserMachines
  let server: ChildProcess
  let url: string
  beforeAll(async () => {
    machines = await UserMachines.make()
    await machines.output(fixture('everyday-files.sh'), { cwd: 'template' })
    writeFileSync(machines.path('server.py'), fixture('effect-server.py'))
    server = machines.start(`mkdir -p .cache; exec python3 server.py ${IS_ROOT ? '0.0.0.0' : '127.0.0.1'} socket`)
    const port = Number(String(await once(server.stdout ?? server, 'data')))
    url = `http://${IS_ROOT ? machines.ipOf('laptop') : '127.0.0.1'}:${port}`
    // With more slots here, no command would go to the second machine.
    await machines.up('taskset -c 0,1')
  })
  afterAll(async () => {
    server.kill()
    await machines.close()
  })

  /** @param runner runs `./s` for each input */
  async function run(given: Case, runner: string) {
    const cwd = `cases/nightshift-test-${randomUUID()}`
    const setup = `{ ${forEachEffect(given.effects.map(({ setup = '' }) => setup))}\n} >/dev/null`
    const { code, stdout, stderr } = await machines.run(
      `export U=${url} PAUSE=0; cat >s <<'END'\n${scriptOf(given)}\nEND\nchmod +x s; ${setup}
      ${runner} | cat >../$run.out; code=\${PIPESTATUS[0]}\n${DESCRIBE}\nexit $code`,
      { cwd }
    )
    const lines = stdout.split('\n')
    const ofEffects = given.effects.map((_, i) => lines.filter(line => line.startsWith(`e${i}`)).sort())
    return { code, stderr, ofEffects, others: lines.filter(line => !/^e\d/.test(line)).sort() }
  }

  const oracle = new Map<Case, Awaited<ReturnType<typeof run>>[]>()
  async function resultsOfParallel(given: Case) {
    const settle = forEachEffect(given.effects.map(({ settle = '' }) => settle))
    const inOrder = async (order: string) =>
      await run(given, `(parallel --will-cite -j1 ./s ::: ${[...order].join(' ')}; ${settle})`)
    if (!oracle.has(given)) oracle.set(given, await Promise.all(ORDERS.map(inOrder)))
    return oracle.get(given) ?? []
  }

  describe.each(['one machine', 'two machines'])('on %s', place => {
    const log = `~/hosts-${place.slice(0, 3)}`
    const refusals: string[] = []
    if (place === 'two machines')
      beforeAll(async () => {
        await machines.joinDesktop('taskset -c 0,1')
        // It fetches the programs now, or else commands that wait for them would move.
        const warmUp = `sleep 1; curl -s ${url}; flock . setfattr --version; sed 1q /dev/null; : {}`
        await machines.output(`nightshift map '${warmUp}' ::: 1 2 3 4`, { cwd: 'warm-up' })
      })

    for (const given of cases)
      it(`${given.effects.map(({ name }) => name).join('; ')}${given.failing && '; fail'}`, async () => {
        const possible = await resultsOfParallel(given)
        const actual = await run(given, `PAUSE=.5 timeout 100 nightshift map --joblog ${log} ./s ::: a b c`)
        if (actual.code === 3 && NAMED_REFUSAL.test(actual.stderr)) return void refusals.push(actual.stderr)
        expect([actual.code, actual.others], actual.stderr).toEqual([given.failing ? 3 : 0, possible[0]?.others])
        for (const [i, result] of actual.ofEffects.entries())
          expect(
            possible.map(({ ofEffects }) => ofEffects[i]),
            actual.stderr
          ).toContainEqual(result)
      })

    it('has used the machines, and has refused few of the scripts', async () => {
      const hosts = await machines.output(`grep -v ^Seq ${log} | cut -f2 | sort -u`)
      expect(hosts).toBe(place === 'two machines' ? 'desktop\nlaptop\n' : 'laptop\n')
      expect(refusals.length, refusals.join('\n')).toBeLessThanOrEqual(cases.length / 4)
    })

    if (oneLinersOn.includes(place))
      it.each(linesOf('one-liners.txt').map(({ script }) => script))('%s', async script => {
        const [actual, expected] = await Promise.all(
          ['nightshift map', 'parallel --will-cite -k'].map(async program => {
            const result = await runWith(machines, program, `export U=${url}/${randomUUID()}; set -e; ${script}`)
            return { ...result, tree: result.tree.filter(entry => !BACKUP.test(entry)) }
          })
        )
        expect({ ...actual, stderr: '' }, actual?.stderr).toEqual({ ...expected, code: 0, stderr: '' })
      })
  })
}
