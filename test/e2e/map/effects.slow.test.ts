import type { ChildProcess } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { UserMachines } from '../../support/user-machines.ts'
import { fixture, linesOf, runWith } from './differential.ts'

/** Only then do the machines have networks of their own. */
const IS_ROOT = process.getuid?.() === 0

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
async function run(program: string, networkOption: string, script: string) {
  const path = `${port}/${randomUUID()}`
  const words = String.raw`
    export PATH=~/bin:$PATH U=http://${IS_ROOT ? machines.ipOf('laptop') : '127.0.0.1'}:${path} L=http://localhost:${path}
    P() { timeout 100 ${program} "$@"; echo $? >../status; }
    N() { P ${networkOption} "$@"; }
    S() { printf '#!/bin/bash\n%s\n' "$1" >s; chmod +x s; }
    sent() { curl -s $U; }
    owner() { coproc sqlite3 a.db; echo "$1; select 'ready';" >&${'$'}{COPROC[1]}; grep -qm1 ready <&$COPROC; }
    leave() { printf '%s;\n.quit\n' "$1" >&${'$'}{COPROC[1]}; wait; }`
  return await runWith(machines, program, `${words}\n${script}\nexit $(cat ../status)`)
}

let desktop: Promise<unknown> | undefined
/** Two machines have four slots. With -j4, the first would get them all whenever the second is slow to join the job. */
const map = async (script: string) =>
  await run(`nightshift map --overwrite ${desktop === undefined ? '-j4' : ''}`, '--network', script)
const oracle = new Map<string, Awaited<ReturnType<typeof run>>>()

/** Joins the second machine once, and lets it fetch the programs of the tests. */
async function needDesktop(): Promise<void> {
  const warmUp = `N 'post {}; python3 -c "import logging"; sqlite3 -version; meet 4' ::: 1 2 3 4`
  await (desktop ??= machines.joinDesktop('taskset -c 0,1').then(async () => await map(warmUp)))
}

describe.each(['laptop', 'both'])('on %s', place => {
  if (place === 'both') beforeAll(needDesktop)

  it.each(linesOf('effect-lines.txt').map(line => [line.script, line] as const))('%s', async (script, line) => {
    const [actual, expected] = await Promise.all([
      map(script),
      oracle.get(script) ?? run('parallel --will-cite -k -j4', '', script)
    ])
    oracle.set(script, expected)
    const isMarked = line.only === '' || line.only === place
    const code = isMarked ? line.code : expected.code === 0 ? 0 : 3
    expect([actual.code, actual.stdout], actual.stderr).toEqual([code, expected.stdout])
    if (isMarked) expect(actual.stderr).toMatch(new RegExp(line.message ?? ''))
    else expect(actual.stderr).not.toContain('more than once')
  })

  it.each([
    'kill -INT $!',
    'nightshift job abort $(nightshift job list --output json | grep -om1 "j-[a-z2-7]*" | head -1)'
  ])('keeps finished commands, and runs the traps of the others: %s', async stop => {
    const { stdout, stderr } = await map(`
        S 'trap "post trap; exit 1" INT; [ $1 -le 4 ] || { post waits; sleep 60; }; echo $1 >o$1; echo $1 >>log'
        set -m; nightshift map --network -j4 --joblog ../ended ./s ::: {1..8} &
        until [ $(sent | wc -l) = 4 ] && [ $(wc -l <../ended) = 5 ]; do sleep .2; done
        sleep 1; ${stop} >&2; wait; echo o? $(cat log) $(sent | grep -c trap)`)
    expect(stdout, stderr).toBe('o1 o2 o3 o4 1 2 3 4 4\n')
  })
})

it('names the observer if a signal interrupts a command that has connected, and does without it in the retry', async () => {
  const { code, stdout, stderr } = await map(`
    S 'post $1; python3 -c "import os, signal as s; s.signal(s.SIGALRM, lambda *_: 0); s.setitimer(0, 2e-4, 2e-4)
for _ in range(5000): os.mkdir(str(_)); os.rmdir(str(_))
s.setitimer(0, 0)"'
    N --retries 1 ./s ::: a; sent; N -j1 ./s ::: b`)
  expect([code, stdout], stderr).toEqual([0, 'a\n'])
  expect(stderr).toContain('NIGHTSHIFT_OBSERVE=off')
})

it.runIf(IS_ROOT).each([
  ['', 'laptop\n'],
  ['--localhost worker', 'desktop\nlaptop\n']
])('chooses the machines for commands that connect to localhost with %j', async (option, hosts) => {
  await needDesktop()
  const { stdout, stderr } = await map(`
    N ${option} --joblog log 'sleep 2; curl -s $L; : {}' ::: {1..8}; tail -n +2 log | cut -f2 | sort -u`)
  expect(stdout, stderr).toBe(hosts)
  expect(stderr.includes('--localhost worker')).toBe(option === '')
})

it('keeps every version if a commit replaces a file before another machine has fetched it', async () => {
  await needDesktop()
  // Both commands of the laptop close the database before its first commit.
  const { stdout, stderr } = await map(`
    S 'meet 4; [ $HOSTNAME != desktop ] || U=$U/committed await 1
      sqlite3 a.db "insert into t values($1)"; U=$U/inserted meet 2'
    sqlite3 a.db 'create table t(n)'; cp a.db empty
    (while cmp -s a.db empty; do sleep .2; done; U=$U/committed post yes) &
    N --retries 1 ./s ::: 1 2 3 4; for d in a*.db; do sqlite3 $d 'select * from t'; done | sort -u`)
  expect(stdout, stderr).toBe('1\n2\n3\n4\n')
})

it('never repeats a request with --retries 1 when the nodes are killed', async () => {
  await needDesktop()
  const url = await map(`S '[ $1 -gt 2 ] || post $1; until [ -e ~/go ]; do sleep .2; done; [ $1 -le 2 ] || post $1'
    N --retries 1 --detach ./s ::: 1 2 3 4 >&2; until [ $(sent | wc -l) = 2 ]; do sleep .2; done; echo $U`)
  await machines.kill()
  await machines.output('touch go; nightshift up')
  await machines.output('nightshift up', { on: 'desktop' })
  const { stdout, stderr } = await machines.run(`nightshift job attach; echo $? $(curl -s ${url.stdout.trim()} | sort)`)
  expect(stdout, stderr).toBe('3 1 2 3 4\n')
})
