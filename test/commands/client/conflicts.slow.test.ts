import { execFileSync } from 'node:child_process'
import { appendFileSync, existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { StepRunner } from '../../../src/commands/client/steps.ts'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import type { MapRequest } from '../../../src/commands/client/map.ts'
import { until } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import type { LocalNetwork } from '../../support/network.ts'
import { ownNetwork } from '../../support/own-network.ts'
import { treeOf } from '../../support/tree.ts'
import { expectSerialOutcomes } from './serial-outcomes.ts'

let network: LocalNetwork
let client: Nightshift
beforeAll(async () => {
  network = await ownNetwork()
  vi.stubEnv('NIGHTSHIFT_DATA', join(network.dir, 'data'))
  client = await findCoordinator(join(network.dir, 'coordinator'))
})
afterAll(async () => {
  vi.unstubAllEnvs()
  await network.close()
})

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1)
const naming = (text: string): unknown => expect.stringContaining(text)

async function project(files: Record<string, string>, request: MapRequest) {
  const cwd = await folder(files)
  return {
    cwd,
    map: async (more: Partial<MapRequest> = {}) => await client.map({ cwd, ...request, ...more }),
    sh: (script: string) => execFileSync('bash', ['-ec', script], { cwd, encoding: 'utf8' }),
    tree: () => treeOf(cwd)
  }
}

/** A directory below an overlay, which /tmp does not get while other tests have mounts below it. */
function scratch(): string {
  const dir = mkdtempSync('/var/tmp/nightshift-test-')
  onTestFinished(() => rmSync(dir, { recursive: true }))
  return dir
}

/** Commands see it as it is, since it is not below a temporary directory. */
function sharedDirectory(): string {
  const dir = mkdtempSync('/dev/shm/nightshift-test-')
  onTestFinished(() => rmSync(dir, { recursive: true }))
  return dir
}

/** Commands connect to it, and so wait for `onConnection`, which gets the count of connections so far. */
async function rendezvous(onConnection: (count: number) => void = () => undefined) {
  let count = 0
  const server = createServer(socket => {
    onConnection(++count)
    socket.end()
  })
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close())
  const { port } = server.address() as { port: number }
  return { visit: `bash -c 'cat </dev/tcp/127.0.0.1/${port}'`, count: () => count }
}

it('gives the files of some serial order', async () => {
  await expectSerialOutcomes(client, folder, { numRuns: 12 })
})

it('does so where commands cannot be observed', async () => {
  vi.stubEnv('NIGHTSHIFT_OBSERVE', 'off')
  onTestFinished(() => void vi.stubEnv('NIGHTSHIFT_OBSERVE', undefined))
  await expectSerialOutcomes(client, folder, { numRuns: 6, network: false })
})

describe('a file that several commands change', () => {
  it.each([
    ['keeps its header first', '[ -s rows ] || echo head >>rows; echo $1 >>rows', /^head\n(1\n2|2\n1)\n$/],
    [
      'keeps its header before a longer append',
      '[ -f rows ] || echo head >>rows; seq $1 3 >>rows; [ $1 = 2 ] || seq 4 5 >>rows',
      /^head\n[\d\n]{14}$/
    ],
    ['keeps a header of numbers first', '[ -s rows ] || echo 0 >>rows; echo $1 >>rows', /^0\n(1\n2|2\n1)\n$/],
    ['keeps its opening bracket first', 'c=[; [ -s rows ] && c=,; echo $c$1 >>rows', /^\[\d\n,\d\n$/],
    [
      'keeps a header first that depends on the open file',
      '{ [ -s rows ] || echo head; echo $1; } >>rows',
      /^head\n2\n1\n$/
    ],
    ['has plain appends in input order', 'echo $1 >>rows', /^1\n2\n$/],
    ['has appends of different lengths in input order', 'yes $1 | head -$1 >>rows', /^1\n2\n2\n$/],
    ['has timed appends in input order', 'date +$1.%N >>rows', /^1\.\d+\n2\.\d+\n$/]
  ])('%s if a later command creates it', async (_, step, expected) => {
    const gate = join(sharedDirectory(), 'created')
    const files = { 'step.sh': `until [ $1 = 2 -o -e ${gate} ]; do sleep 0.1; done; ${step}` }
    const { map, sh, cwd } = await project(files, { command: 'sh step.sh', values: [1, 2], jobs: 2 })
    await Promise.all([map(), until(async () => existsSync(join(cwd, 'rows'))).then(() => writeFileSync(gate, ''))])
    expect(sh('cat rows')).toMatch(expected)
  })

  it('gets the row of a command that had the database open during a commit, without using a try', async () => {
    const marks = sharedDirectory()
    const files = {
      'step.sh': 'sqlite3 a.db ".system sh wait.sh $1" "insert into t values($1)"',
      'wait.sh': `cd ${marks}; touch $1; until [ -e $(($1 + 1)) ]; do sleep 0.1; done`
    }
    const { map, sh, cwd } = await project(files, { command: 'sh step.sh', values: [1, 2], jobs: 2, overwrite: true })
    sh('sqlite3 a.db "create table t(n)"')
    const empty = readFileSync(join(cwd, 'a.db'))
    const committed = until(async () => !readFileSync(join(cwd, 'a.db')).equals(empty))
    const [summary] = await Promise.all([map(), committed.then(() => writeFileSync(join(marks, '3'), ''))])
    expect(summary).toMatchObject({ succeeded: 2, failed: 0 })
    expect(sh('sqlite3 a.db "select n from t"')).toBe('1\n2\n')
  })

  it('has one opening bracket if all commands found it missing', async () => {
    const files = { 'step.sh': 'c=[; [ -s rows ] && c=,; sleep 1; echo $c$1 >>rows' }
    const { map, sh } = await project(files, { command: 'sh step.sh', values: numbers(3), jobs: 3 })
    await map()
    expect(sh('cat rows')).toMatch(/^\[\d\n(,\d\n){2}$/)
  })

  it('is updated by each in turn, with one backup and one result for each command', async () => {
    const command = 'flock lock sh -c "expr \\$(cat n) + 1 >t; cat t >n; rm t"; cat n; : {}'
    const { map, tree } = await project({ n: '0\n' }, { command, values: numbers(12), jobs: 4 })
    const { results, notices } = await map()
    expect(tree()).toEqual({ n: '12\n', 'n.old': '0\n', lock: '' })
    expect(results.map(({ stdout }) => Number(stdout)).sort((a, b) => a - b)).toEqual(numbers(12))
    expect(notices).toContainEqual(naming('--in-place'))
    const [job] = await client.jobs.list({ limit: 1 })
    expect(job).toMatchObject({ state: 'COMPLETED', chunks: { total: 12, done: 12, failed: 0 } })
  })

  it('gets the appends of a script in input order, though it was missing', async () => {
    const files = { 'go.sh': '[ $1 != 1 ] || sleep 0.3; echo $1 >>rows' }
    const { map, tree } = await project(files, { command: 'sh go.sh {}', values: numbers(3), jobs: 3 })
    await map()
    expect(tree()).toEqual({ ...files, rows: '1\n2\n3\n' })
  })

  it.each(['date +%N$1 >log', 'echo $1 >log; cat log', 'echo $1 >new; perl -e "rename q(new), q(log)"'])(
    'keeps each version if they only overwrite it, and runs each once: %s',
    async script => {
      const { visit, count } = await rendezvous()
      const request = { command: 'sh go.sh {}', values: numbers(4), network: true }
      const { map, tree } = await project({ 'go.sh': `${visit}; ${script}` }, request)
      await map()
      expect([Object.keys(tree()).filter(name => name.startsWith('log')).length, count()]).toEqual([4, 4])
    }
  )

  it('runs each once if the line only redirects to it', async () => {
    const { visit, count } = await rendezvous()
    const command = `${visit}; echo {} >>all; echo {} >last`
    await (await project({}, { command, values: numbers(3), network: true })).map()
    expect(count()).toBe(3)
  })

  it('gets entries that all begin alike in input order', async () => {
    const files = { 'go.sh': 'echo start >>log; sleep 0.$((9 - 2 * $1)); echo $1 >>log' }
    const { map, sh } = await project(files, { command: 'sh go.sh {}', values: numbers(3), jobs: 3 })
    await map()
    expect(sh('xargs <log')).toBe('start 1 start 2 start 3\n')
  })

  it('keeps each version that was copied over an existing file', async () => {
    const request = { command: 'sh go.sh {}', files: ['?'] }
    const { map, sh } = await project({ a: '1\n', b: '2\n', c: '3\n', last: '0\n', 'go.sh': 'cp $1 last' }, request)
    await map()
    expect(sh('sort last last.old*')).toBe('0\n1\n2\n3\n')
  })

  it('gets all appends of workflow steps that also share a database', async () => {
    const { cwd, sh } = await project({}, { command: 'true' })
    const problems: string[] = []
    const runner = new StepRunner(
      client,
      { name: 'flow', cwd, env: process.env },
      {
        signal: new AbortController().signal,
        onOutcome: async () => undefined,
        onLost: (_, problem) => problems.push(problem),
        onNotice: () => undefined
      }
    )
    for (const seq of numbers(4)) {
      const line = `sleep 0.3; echo ${seq} >>stats; sqlite3 d.db 'create table if not exists t(n); insert into t values(1)'`
      runner.submit({ seq, argv: ['sh', '-c', line], inputPaths: [], outputDirectories: [] })
    }
    await runner.close()
    expect([problems, sh('echo * $(sort stats) $(sqlite3 d.db "select count(*) from t")')]).toEqual([
      [],
      'd.db stats 1 2 3 4 4\n'
    ])
  })

  it('is read in turn by commands that append first', async () => {
    const files = { 'go.sh': 'echo $1 >>rows; sleep 0.3; cat rows | wc -l' }
    const { results } = await (await project(files, { command: 'sh go.sh', values: numbers(3), jobs: 3 })).map()
    expect(results.map(({ stdout }) => Number(stdout)).sort((a, b) => a - b)).toEqual(numbers(3))
  })

  it.each([
    ['0\n', 0],
    ['', 3]
  ])('repeats no request for a log with %j where commands cannot be observed', async (log, failed) => {
    const { visit, count } = await rendezvous()
    const meet = `cd ${sharedDirectory()}; touch $1; until [ $(ls | wc -l) = 4 ]; do sleep 0.1; done`
    const files = { 'go.sh': `${visit}; echo $1 >>log; ${meet}`, log }
    const request = { command: 'sh go.sh', values: numbers(4), jobs: 4 }
    const { map, sh } = await project(files, { ...request, env: { NIGHTSHIFT_OBSERVE: 'off' } })
    expect(await map()).toMatchObject({ failed })
    expect([count(), sh('sort log*')]).toEqual([4, `${log}1\n2\n3\n4\n`])
  })

  it('joins no unobserved overwrites of an empty file', async () => {
    const { visit } = await rendezvous()
    const files = { 'go.sh': `${visit}; echo $1 >out; sleep 1`, out: '' }
    const request = { command: 'sh go.sh', values: numbers(2), jobs: 2, network: true, overwrite: true }
    const { map, sh } = await project(files, { ...request, env: { NIGHTSHIFT_OBSERVE: 'off' } })
    await map()
    expect(sh('ls out* | wc -l; sort out*')).toBe('2\n1\n2\n')
  })

  it.each([false, true])('keeps each version that tar extracts; with the network: %s', async network => {
    const { map, sh } = await project({}, { command: 'tar xf {}', files: ['*.tar'], network })
    sh('for i in 1 2 3 4 5 6; do echo $i >model; tar cf $i.tar model; done; rm model')
    await map()
    expect(sh('ls model* | wc -l; sort model*')).toBe(sh('echo 6; seq 6'))
  })

  it('repeats no request and loses no entry if only some unobserved commands find the log missing', async () => {
    const { visit, count } = await rendezvous()
    const files = { 'go.sh': `${visit}; sleep 0.$1; echo $1 >>log` }
    const request = { command: 'sh go.sh', values: numbers(8), jobs: 3 }
    const { map, sh } = await project(files, { ...request, env: { NIGHTSHIFT_OBSERVE: 'off' } })
    await map()
    // A version that is kept whole begins with the entries that its command found.
    expect([count(), sh('sort -u log*')]).toEqual([8, sh('seq 8')])
  })

  it('leaves no copies of a growing archive with one job at a time', async () => {
    const request = { command: 'tar rf all.tar {}', files: ['?'], jobs: 1 }
    const { map, sh } = await project({ a: 'a', b: 'b', c: 'c' }, request)
    expect((await map()).notices).toEqual([])
    expect(sh('echo * $(tar tf all.tar)')).toBe('a all.tar b c a b c\n')
  })

  it('is removed by a command that has found it', async () => {
    const gate = join(sharedDirectory(), 'committed')
    const files = { 'go.sh': `[ $1 = 2 ] || exec touch made; until [ -e ${gate} ]; do sleep 0.1; done; rm made` }
    const { map, tree, cwd } = await project(files, { command: 'sh go.sh', values: [1, 2], jobs: 2, overwrite: true })
    const committed = until(async () => existsSync(join(cwd, 'made')))
    const [{ failed }] = await Promise.all([map(), committed.then(() => writeFileSync(gate, ''))])
    expect([failed, tree()]).toEqual([0, files])
  })

  it('is taken by only one of the commands that move it', async () => {
    const files = {
      'in/a': '',
      'in/b': '',
      'in/c': '',
      'take.sh': 'until f=$(ls in | head -1); mv in/$f $f.$1; do :; done'
    }
    const { map, sh } = await project(files, { command: 'sh take.sh {}', values: numbers(3), jobs: 3, overwrite: true })
    await map()
    expect(sh('ls in; echo ?.? | tr -d .123')).toBe('a b c\n')
  })
})

describe('a file that the user edits while a command changes it', () => {
  const edited = async (isEdited: (count: number) => boolean) => {
    const cwd = await folder({ a: 'one\n' })
    const { visit } = await rendezvous(count => isEdited(count) && appendFileSync(join(cwd, 'a'), 'mine\n'))
    const request = { command: `sed -i s/one/two/ {}; ${visit}`, values: ['a'], tries: 5, overwrite: true }
    const { failed } = await client.map({ cwd, ...request })
    return { failed, tree: treeOf(cwd) }
  }

  it('gets both changes', async () => {
    expect(await edited(count => count === 1)).toEqual({ failed: 0, tree: { a: 'two\nmine\n' } })
  })

  it('fails the command if that happens in every run', async () => {
    expect(await edited(() => true)).toEqual({ failed: 1, tree: { a: 'one\nmine\nmine\nmine\n' } })
  })
})

describe('a name that several commands create', () => {
  const meet = (count: number): string =>
    `(cd ${sharedDirectory()}; touch $1; until [ $(ls | wc -l) = ${count} ]; do sleep 0.1; done)`

  it('is won by one of those that use mkdir', async () => {
    const files = { 'go.sh': `${meet(4)}; if mkdir seen/$2 2>&-; then echo $2; fi`, 'seen/keep': '' }
    const { map } = await project(files, { command: 'sh go.sh {#} {}', values: ['x', 'x', 'y', 'y'], jobs: 4 })
    expect((await map()).results.map(({ stdout }) => stdout).sort()).toEqual(['', '', 'x\n', 'y\n'])
  })

  it('costs no rerun with mkdir -p, before or after a connection', async () => {
    const { visit, count } = await rendezvous()
    const starts = join(sharedDirectory(), 'starts')
    const files = { 'go.sh': `echo >>${starts}; mkdir -p a/b; ${visit}; mkdir -p c; ${meet(4)}; touch a/b/$1 c/$1` }
    const { map, sh } = await project(files, { command: 'sh go.sh', values: numbers(4), jobs: 4 })
    expect(await map()).toMatchObject({ failed: 0, notices: [] })
    expect([count(), sh(`echo $(wc -l <${starts}): $(ls a/b) $(ls c)`)]).toEqual([4, '4: 1 2 3 4 1 2 3 4\n'])
  })

  it('fails none of those that test for it first', async () => {
    const files = { 'go.sh': `set -e; [ -d out ] || mkdir out; ${meet(3)}; touch out/$1` }
    const { map, sh } = await project(files, { command: 'sh go.sh', values: numbers(3), jobs: 3 })
    expect([(await map()).failed, sh('echo $(ls out)')]).toEqual([0, '1 2 3\n'])
  })
})

describe('what a command has in a shell', () => {
  it('fails rather than part a rewritten file from its hard links', async () => {
    const { map, sh, tree } = await project({ a: 'a' }, { command: 'echo new >{}', values: ['a'] })
    sh('ln a b')
    expect(await map()).toMatchObject({ failed: 1, results: [{ problem: naming('--in-place') }] })
    expect(tree()).toEqual({ a: 'a', b: 'a' })
  })

  it('fails rather than drop the ACL of a renamed directory', async () => {
    const { map, sh } = await project({ 'd/a': 'a' }, { command: 'mv {} e', values: ['d'] })
    sh('chmod 700 d; setfacl -m u:1:rwx d')
    expect(await map()).toMatchObject({ failed: 1, results: [{ problem: naming('--in-place') }] })
    expect(sh('ls -A')).toBe('d\n')
  })

  it('fails a command that has ignored a refused write', async () => {
    const outside = mkdtempSync(join(homedir(), 'nightshift-test-'))
    onTestFinished(() => rmSync(outside, { recursive: true }))
    const files = { 'go.sh': `{ echo $1 >${outside}/result; } 2>&-; true` }
    const { map } = await project(files, { command: 'sh go.sh', values: [1] })
    expect(await map()).toMatchObject({ failed: 1, results: [{ problem: naming(`--write ${outside}`) }] })
    expect([(await map({ write: [outside] })).failed, treeOf(outside)]).toEqual([0, { result: '1\n' }])
  })

  it('waits for a background writer however long it takes', async () => {
    const { map, tree } = await project({}, { command: 'echo {} | tee >(sleep 11; cat >late)', values: [1] })
    await map()
    expect(tree()).toEqual({ late: '1\n' })
  })

  it('sends the request of a failing command once', async () => {
    const { visit, count } = await rendezvous()
    const { failed } = await client.map({ cwd: await folder(), command: `${visit}; exit {}`, values: [22] })
    expect([failed, count()]).toEqual([1, 1])
  })

  it.runIf(process.getuid?.() === 0)('gives a replaced file its old group', async () => {
    const { map, sh } = await project({ a: 'a' }, { command: 'sed -i s/a/b/ {}', values: ['a'] })
    sh('chgrp 4321 a')
    await map()
    expect(sh('stat -c %g a; cat a')).toBe('4321\nb')
  })

  it('names --no-network for a connection that it has made fail silently', async () => {
    const { map } = await project({}, { command: '{ : </dev/tcp/127.0.0.1/9; } 2>/dev/null; exit {}', values: [7] })
    expect((await map({ network: false })).notices).toEqual([naming('--no-network')])
  })

  it.each(['SSH_AUTH_SOCK', 'OTHER_SERVER'])('reaches the socket in /tmp that %s names', async variable => {
    const socket = join(scratch(), 'agent')
    const server = createServer(client => client.end('hello'))
    await new Promise<void>(resolve => server.listen(socket, resolve))
    onTestFinished(() => void server.close())
    const files = { 'ask.cjs': `require('net').connect(process.env.${variable}).pipe(process.stdout)` }
    const request = { command: [process.execPath, 'ask.cjs'], values: [1], env: { [variable]: socket } }
    const { results } = await (await project(files, request)).map()
    expect(results).toMatchObject([{ stdout: 'hello' }])
  })
})

describe('backups', () => {
  it("stay out of a repository's metadata", async () => {
    const git = 'git -c user.name=a -c user.email=a@example.org -C'
    const command = `${git} {} commit -qm {#} --allow-empty; git -C {} gc -q`
    const { map, sh } = await project({}, { command, values: ['r', 'r'] })
    sh(`git init -qb main r; ${git} r commit -qm 0 --allow-empty; git -C r branch topic`)
    expect((await map()).failed).toBe(0)
    const state =
      "git branch --format='%(refname:short)'; git log --format=%s | sort; find . -name '*.old' -o -name '*_2*'"
    expect(sh(`cd r; git fsck 2>/dev/null >&2; echo $(${state})`)).toBe('main topic 0 1 2\n')
  })

  it.each(['', '../outside/', 'linked/'])('are out of sight until the job ends, in %jtodo', async parent => {
    const base = await folder({ 'work/keep': '', 'outside/keep': '', 'target/keep': '' })
    const [cwd, todo] = [join(base, 'work'), `${parent}todo`]
    const sh = (script: string): string => execFileSync('bash', ['-ec', script], { cwd, encoding: 'utf8' })
    sh(`ln -s ../target linked; mkdir ${todo}; cd ${todo}; touch a b c`)
    const command = `find . ../outside linked/ -name '*old*'; rm ${todo}/$(ls ${todo} | head -1); : {}`
    const { results } = await client.map({ cwd, command, values: numbers(3), jobs: 1, write: ['../outside'] })
    expect(results).toMatchObject(Array(3).fill({ exitCode: 0, stdout: '' }))
    expect(sh(`echo $(ls -A ${todo}) $(find .. -name '.nightshift*')`)).toBe('a.old b.old c.old\n')
  })

  it('go to the backup of a directory that a later command has removed', async () => {
    const { map, tree } = await project({ 'd/a': 'a' }, { command: '{}', values: ['rm d/a', 'rmdir d'], jobs: 1 })
    expect((await map()).failed).toBe(0)
    expect(tree()).toEqual({ 'd.old/a.old': 'a' })
  })

  it('are pointed out among the inputs', async () => {
    const { map } = await project({ a: '1\n2\n' }, { command: 'sed -i 1d {}', files: ['*'] })
    await map()
    expect((await map({ command: 'wc -l {}' })).notices).toEqual([naming('a.old')])
  })
})

describe('resuming', () => {
  it.each(['wc -l {} >>counts', 'sh go.sh {}'])('replaces what a changed command appended: %s', async command => {
    const files = { a: '\n', b: '\n', c: '\n', 'go.sh': 'wc -l $1 >>counts' }
    const { cwd, map, sh } = await project(files, { command, files: ['?'] })
    await map()
    for (const name of ['a', 'c']) {
      writeFileSync(join(cwd, name), '\n\n')
      await map({ resume: 'ended' })
    }
    expect(sh('sort counts')).toBe('1 b\n2 a\n2 c\n')
  })

  it('says so if that is no longer where it was', async () => {
    const { map, sh } = await project({ a: '\n', b: '\n' }, { command: 'wc -l {} >>counts', files: ['?'] })
    await map()
    sh('sort -ro counts counts; echo >>a')
    expect((await map({ resume: 'ended' })).notices).toContainEqual(naming('counts'))
  })

  const usesQ = { 'BASH_FUNC_f%%': '() { echo $Q >$1.out; }' }
  it.each<[string, Record<string, string>, Record<string, string>]>([
    ['echo $Q >{}.out', { Q: '10' }, { Q: '90' }],
    ['sh go.sh {}', { Q: '10' }, { Q: '90' }],
    ['echo ${Q:-90} >{}.out', { Q: '10' }, {}],
    ['f {}', { 'BASH_FUNC_f%%': '() { echo 10 >$1.out; }' }, { 'BASH_FUNC_f%%': '() { echo 90 >$1.out; }' }],
    ['f {}', { ...usesQ, Q: '10' }, { ...usesQ, Q: '90' }]
  ])('reruns %s for a changed variable or function, but not for an unused one', async (command, before, after) => {
    const { cwd, map } = await project({ 'go.sh': 'echo $Q >$1.out' }, { command, values: ['a'] })
    await map({ env: before })
    expect((await map({ resume: 'ended', env: { ...before, UNUSED: '1' } })).skipped).toBe(1)
    await map({ resume: 'ended', env: after })
    expect(readFileSync(join(cwd, 'a.out'), 'utf8')).toBe('90\n')
  })
})
