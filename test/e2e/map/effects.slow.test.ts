import { expect, it } from 'vitest'
import { IS_ROOT, testEffectLines } from './effect-suite.ts'

const { map, needDesktop, machines } = testEffectLines('one')

it('names the observer if a signal interrupts a command that has connected, and does without it in the retry', async () => {
  const { code, stdout, stderr } = await map(`
    S 'post $1; python3 -c "import os, signal as s; s.signal(s.SIGALRM, lambda *_: 0); s.setitimer(0, 2e-4, 2e-4)
for _ in range(5000): os.mkdir(str(_)); os.rmdir(str(_))
s.setitimer(0, 0)"'
    P ./s ::: a; sent
    rm -df [0-9]* # An interrupted rmdir leaves its directory.
    P --retries 2 -j1 ./s ::: b`)
  expect([code, stdout], stderr).toEqual([0, 'a\n'])
  expect(stderr).toContain('NIGHTSHIFT_OBSERVE=off')
})

it.runIf(IS_ROOT).each([
  ['', 'laptop\n'],
  ['--localhost worker', 'desktop\nlaptop\n']
])('chooses the machines for commands that connect to localhost with %j', async (option, hosts) => {
  await needDesktop()
  const { stdout, stderr } = await map(`
    P ${option} --joblog log 'sleep 2; curl -s $L; : {}' ::: {1..8}; tail -n +2 log | cut -f2 | sort -u`)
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
    P ./s ::: 1 2 3 4; for d in a*.db; do sqlite3 $d 'select * from t'; done | sort -u`)
  expect(stdout, stderr).toBe('1\n2\n3\n4\n')
})

it('never repeats a request when the nodes are killed', async () => {
  await needDesktop()
  const url = await map(`S '[ $1 -gt 2 ] || post $1; until [ -e ~/go ]; do sleep .2; done; [ $1 -le 2 ] || post $1'
    P --detach ./s ::: 1 2 3 4 >&2; until [ $(sent | wc -l) = 2 ]; do sleep .2; done; echo $U`)
  await machines().kill()
  await machines().output('touch go; nightshift up')
  await machines().output('nightshift up', { on: 'desktop' })
  const { stdout, stderr } = await machines().run(
    `nightshift job attach; echo $? $(curl -s ${url.stdout.trim()} | sort)`
  )
  expect(stdout, stderr).toBe('3 1 2 3 4\n')
})
