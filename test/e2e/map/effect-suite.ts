import type { ChildProcess } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'
import { fixture, linesOf, type Places, runWith } from './differential.ts'

/** Only then do the machines have networks of their own. */
export const IS_ROOT = process.getuid?.() === 0

const LINES = linesOf('effect-lines.txt').map((line, index) => ({
  ...line,
  placeInCi: line.only || (index % 2 === 0 ? 'laptop' : 'both')
}))

/** Returns the machines, for further tests after the lines. */
export function testEffectLines(places: Places) {
  let machines: UserMachines
  let server: ChildProcess
  let port: number
  beforeAll(async () => {
    machines = await UserMachines.make()
    await machines.output(`mkdir -p bin template/project; echo 'exec curl -s -d "$1" $U' >bin/post
    echo 'until [ $(curl -s $U | wc -l) -ge $1 ]; do sleep .2; done' >bin/await
    echo 'export U=$U/met; post here; await $1' >bin/meet
    echo 'sqlite3 -cmd ".timeout 9000" a.db "pragma journal_mode=memory; insert into t values($1)" >/dev/null' >bin/insert
    chmod +x bin/*`)
    writeFileSync(machines.path('server.py'), fixture('effect-server.py'))
    server = machines.start(`exec python3 server.py ${IS_ROOT ? '0.0.0.0' : '127.0.0.1'} socket`)
    port = Number(String(await once(server.stdout ?? server, 'data')))
    // With more slots here, no command would go to the second machine.
    await machines.up('taskset -c 0,1')
  })
  afterAll(async () => {
    server.kill()
    await machines.close()
  })

  /** Defines the words that effect-lines.txt explains. The exit code is that of the program. */
  async function run(program: string, script: string) {
    const path = `${port}/${randomUUID()}`
    const words = String.raw`
    export PATH=~/bin:$PATH U=http://${IS_ROOT ? machines.ipOf('laptop') : '127.0.0.1'}:${path} L=http://localhost:${path}
    P() { timeout 100 ${program} "$@"; echo $? >../status; }
    S() { printf '#!/bin/bash\n%s\n' "$1" >s; chmod +x s; }
    sent() { curl -s $U; }
    owner() { coproc sqlite3 a.db; echo "$1; select 'ready';" >&${'$'}{COPROC[1]}; grep -qm1 ready <&$COPROC; }
    leave() { printf '%s;\n.quit\n' "$1" >&${'$'}{COPROC[1]}; wait; }`
    return await runWith(machines, program, `${words}\n${script}\nexit $(cat ../status)`)
  }

  let desktop: Promise<unknown> | undefined
  /** Two machines have four slots. With -j4, the first would get them all if the second joined the job late. */
  const map = async (script: string) =>
    await run(`nightshift map --overwrite ${desktop === undefined ? '-j4' : ''}`, script)

  /** Joins the second machine once, and lets it fetch the programs of the tests. */
  async function needDesktop(): Promise<void> {
    const warmUp = `P 'post {}; python3 -c "import logging"; sqlite3 -version; meet 4' ::: 1 2 3 4`
    await (desktop ??= machines.joinDesktop('taskset -c 0,1').then(async () => await map(warmUp)))
  }

  describe.each(['laptop', 'both'])('on %s', place => {
    if (place === 'both') beforeAll(needDesktop)

    const selected = LINES.filter(({ placeInCi }) => (placeInCi === place) === (places === 'one'))
    it.each(selected.map(line => [line.script, line] as const))('%s', async (script, line) => {
      const [actual, expected] = await Promise.all([map(script), run('parallel --will-cite -k -j4', script)])
      const isMarked = line.only === '' || line.only === place
      const code = isMarked ? line.code : expected.code === 0 ? 0 : 3
      expect([actual.code, actual.stdout], actual.stderr).toEqual([code, expected.stdout])
      if (isMarked) expect(actual.stderr).toMatch(new RegExp(line.message ?? ''))
      else expect(actual.stderr).not.toContain('more than once')
    })

    if (places === 'one')
      it.each([
        'kill -INT $!',
        'nightshift job abort $(nightshift job list --output json | grep -om1 "j-[a-z2-7]*" | head -1)'
      ])('keeps finished commands, and runs the traps of the others: %s', async stop => {
        const { stdout, stderr } = await map(`
        S 'trap "post trap; exit 1" INT; [ $1 -le 4 ] || { post waits; sleep 60; }; echo $1 >o$1; echo $1 >>log'
        set -m; nightshift map -j4 --joblog ../ended ./s ::: {1..8} &
        until [ $(sent | wc -l) = 4 ] && [ $(wc -l <../ended) = 5 ]; do sleep .2; done
        sleep 1; ${stop} >&2; wait; echo o? $(cat log) $(sent | grep -c trap)`)
        expect(stdout, stderr).toBe('o1 o2 o3 o4 1 2 3 4 4\n')
      })
  })

  return { map, needDesktop, machines: () => machines }
}
