import { execFileSync } from 'node:child_process'
import { lstatSync, readdirSync, readFileSync, rmSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { connect, findCoordinator } from '../../../src/sdk/client/connect.ts'
import { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import type { MapLine } from '../../../src/api/routes/map.ts'
import { NightshiftError } from '../../../src/model/errors.ts'
import { JsonLinesLog, shortHash } from '../../../src/commands/client/json-lines-log.ts'
import type { MapRequest } from '../../../src/commands/client/map.ts'
import { folder } from '../../support/folder.ts'
import type { LocalNetwork } from '../../support/network.ts'
import { ownNetwork } from '../../support/own-network.ts'
import { treeOf } from '../../support/tree.ts'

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

/** A directory with these files, in which one request is run. */
async function project(files: Record<string, string>, request: MapRequest) {
  const cwd = await folder(files)
  const map = async (more: Partial<MapRequest> = {}) => await client.map({ cwd, tries: 1, ...request, ...more })
  return {
    cwd,
    map,
    /** Resumes the run and returns the inputs that ran. */
    rerun: async (more: Partial<MapRequest> = {}) => {
      const { results } = await map({ resume: 'succeeded', ...more })
      expect(results.filter(({ exitCode }) => exitCode !== 0)).toEqual([])
      return results.map(({ inputs }) => inputs.join())
    },
    write: (name: string, text: string) => writeFileSync(join(cwd, name), text),
    tree: () => treeOf(cwd)
  }
}

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i + 1)

describe('committing', () => {
  it.each([
    'ln -s a link; mkdir -p empty/inner; chmod 600 a; cp -p a copy',
    'rm a; mkdir a; echo x >a/x; rm -r d; echo y >d',
    'mv d e; mv a e/sub',
    'rm -r d; ln -s a d; mkdir ro; echo x >ro/x; chmod 750 ro',
    "echo more >>a; echo x >$'caf\\xe9'; seq 100000 >large"
  ])('gives the tree that bash gives: %s', async line => {
    const files = { a: 'a\n', 'd/b': 'b', 'd/sub/c': 'c' }
    const { cwd, map } = await project(files, { command: `${line}; : {}`, values: [1], overwrite: true })
    expect(await map()).toMatchObject({ succeeded: 1, notices: [] })
    const listing = "find . -printf '%p %y %m %l\\n' -type f -exec cksum {} + | LC_ALL=C sort"
    const bash = (script: string, dir: string) => execFileSync('bash', ['-c', script], { cwd: dir, encoding: 'latin1' })
    const other = await folder(files)
    expect(bash(`${listing}; rm -r *`, cwd)).toBe(bash(`${line}; ${listing}; rm -r *`, other))
  })

  it("keeps the user's replaced and removed files, but not earlier results", async () => {
    const files = { a: 'a', 'a.old': 'older', 'd/sub/b': 'b', out: 'mine' }
    const { map, tree } = await project(files, { command: 'rm -rf a d; printf {} >out', values: [1] })
    await map()
    await map({ values: [2] })
    expect(tree()).toEqual({ 'a.old': 'older', 'a.old-2': 'a', 'd.old/sub/b': 'b', 'out.old': 'mine', out: '2' })
  })

  it('keeps every version of a contested file, also one that extends the original', async () => {
    const { map, tree } = await project({ out: '1\n' }, { command: 'seq {} >out', values: [2, 3, 4] })
    expect((await map()).notices).toContainEqual(expect.stringContaining('{#}'))
    expect(tree()).toEqual({ 'out.old': '1\n', 'out.old-1': '1\n2\n', 'out.old-2': '1\n2\n3\n', out: '1\n2\n3\n4\n' })
  })

  it.each(['TMPDIR', 'XDG_CACHE_HOME'])('keeps what a command leaves in %s', async variable => {
    const dir = await folder()
    const script = `mkdir -p $${variable}/d; echo $1 >$${variable}/d/$1`
    const request = { command: 'sh s.sh {}', values: [1, 2], env: { [variable]: dir } }
    expect(await (await project({ 's.sh': script }, request)).map()).toMatchObject({ succeeded: 2, notices: [] })
    expect(treeOf(dir)).toEqual({ 'd/1': '1\n', 'd/2': '2\n' })
  })

  it('joins appends in input order', async () => {
    const command = '[ {} != 1 ] || sleep 0.2; printf {} >>new; sh log.sh {}'
    const { map, tree } = await project({ log: '0', 'log.sh': 'printf $1 >>log' }, { command, values: numbers(6) })
    await map()
    await map({ values: [7] })
    expect(tree()).toMatchObject({ new: '1234567', log: '01234567' })
  })

  it('lets each command see the last one with one job at a time', async () => {
    const command = 'echo $(($(cat sum) + {})) >sum'
    const { map, tree } = await project({ sum: '0' }, { command, values: numbers(5), jobs: 1, overwrite: true })
    await map()
    expect(tree()).toEqual({ sum: '15\n' })
  })

  it("writes through the user's symlinks, and to directories that the line names", async () => {
    const [scratch, outside] = [await folder({ 'a.txt': 'a' }), await folder()]
    const { cwd, map } = await project({}, { command: `cp {} {.}.out; cp {} ${outside}/{/}`, files: ['data/*.txt'] })
    symlinkSync(scratch, join(cwd, 'data'))
    await map()
    expect([treeOf(scratch), treeOf(outside)]).toEqual([{ 'a.txt': 'a', 'a.out': 'a' }, { 'a.txt': 'a' }])
  })
})

describe('resuming', () => {
  it('runs only what is new, changed or missing, and says why', async () => {
    const request = { command: ['gzip', '-k'], files: ['*'] }
    const { cwd, map, rerun, write } = await project({ a: 'a', b: 'b', c: 'c' }, request)
    await map()
    expect(await rerun()).toEqual([])
    write('d', 'd')
    write('a', 'changed')
    expect(await rerun()).toEqual(['a', 'd'])
    rmSync(join(cwd, 'b.gz'))
    const last = await map({ resume: 'ended' })
    expect([last.succeeded, last.notices[0]]).toEqual([1, expect.stringContaining('b.gz')])
    expect(readdirSync(cwd).join(' ')).toBe('a a.gz b b.gz c c.gz d d.gz')
    expect(String(execFileSync('zcat', ['a.gz'], { cwd }))).toBe('changed')
  })

  it('reruns for the script and for sources that it does not name, and reports other changes', async () => {
    const files = { 'run.sh': '. lib/v.sh; printf $v >$1.json', 'lib/v.sh': 'v=1', 'notes.txt': '' }
    const { map, rerun, write, tree } = await project(files, { command: 'sh run.sh {} {}.json', values: ['a'] })
    await map()
    write('lib/v.sh', 'v=100')
    await map()
    write('notes.txt', 'later')
    expect(await map({ resume: 'ended' })).toMatchObject({
      skipped: 1,
      notices: [expect.stringContaining('notes.txt')]
    })
    write('lib/v.sh', 'v=22')
    expect([await rerun(), tree()['a.json']]).toEqual([['a'], '22'])
    write('run.sh', 'printf 3 >$1.json')
    expect([await rerun(), await rerun(), tree()['a.json']]).toEqual([['a'], [], '3'])
  })

  it('reruns when an input directory gains or loses a file', async () => {
    const request = { command: 'ls {} >{}/list', values: ['a', 'b', 'c'] }
    const { cwd, map, rerun, write } = await project({ 'a/1': '', 'b/1': '', 'c/1': '' }, request)
    await map()
    write('a/2', '')
    rmSync(join(cwd, 'c/1'))
    expect(await rerun()).toEqual(['a', 'c'])
  })

  it.each([{}, { overwrite: true }, { inPlace: true }])('repeats no edit: %o', async options => {
    const request = { command: ['sed', '-i', '1d'], files: ['in/*'], ...options }
    const { map, rerun, write, tree } = await project({ 'in/a': '1\n2\n3\n', 'other.py': '' }, request)
    await map()
    write('in/b', '1\n2\n3\n')
    expect(await rerun()).toEqual(['in/b'])
    write('other.py', 'pass')
    await rerun()
    expect(tree()).toMatchObject({ 'in/a': '2\n3\n', 'in/b': '2\n3\n' })
  })

  it('starts a failed command from the original files again', async () => {
    const request = {
      command: 'sed -i 1d {} && mkdir {}.d && touch {}.d/x && [ -n "$FIXED" ]',
      values: ['a'],
      overwrite: true
    }
    const { map, rerun, tree } = await project({ a: '1\n2\n3\n' }, request)
    expect((await map()).failed).toBe(1)
    expect((await map({ resume: 'ended' })).skipped).toBe(1)
    await rerun({ env: { FIXED: 'yes' } })
    expect(tree()).toEqual({ a: '2\n3\n', 'a.d/x': '' })
  })

  it('keeps a result whose input is gone', async () => {
    const request = { command: 'sh move.sh {}', values: ['a'], overwrite: true }
    const { map, rerun, write, tree } = await project({ a: 'a', 'move.sh': 'cat $1 >$1.done; rm $1' }, request)
    await map()
    write('move.sh', 'cat $1 >$1.done;  rm $1')
    expect([await rerun(), tree()['a.done']]).toEqual([[], 'a'])
  })

  it('delivers output again that was committed but not delivered', async () => {
    const { map, tree } = await project({ a: '1\n2\n' }, { command: 'sed -i 1d {}; cat {}', values: ['a'] })
    const onResult = async () => await Promise.reject(new Error('closed pipe'))
    await expect(map({ onResult })).rejects.toThrow('closed pipe')
    expect((await map({ resume: 'ended' })).results).toMatchObject([{ stdout: '2\n' }])
    expect(tree()['a']).toBe('2\n')
  })

  it('applies changes exactly once after a crash at any journal write', async () => {
    const request = { command: 'sed -i 1d {}; printf {} >>log', values: ['a'], overwrite: true }
    for (let writes = 1, hasCrashed = true; hasCrashed; writes++) {
      const { map, rerun, tree } = await project({ a: '1\n2\n3\n', log: '>' }, request)
      let left = writes
      const add: JsonLinesLog<object>['add'] = Reflect.get(JsonLinesLog.prototype, 'add')
      const crash = vi.spyOn(JsonLinesLog.prototype, 'add').mockImplementation(function (
        this: JsonLinesLog<object>,
        notes: readonly object[]
      ) {
        // Recorded as by a process that is gone.
        if (left > 0)
          add.call(
            this,
            notes.map(note => ('process' in note ? { ...note, process: 'ended' } : note))
          )
        if (--left <= 0) throw new Error('killed')
      })
      await map().catch(() => undefined)
      crash.mockRestore()
      hasCrashed = left <= 0
      await rerun()
      expect(tree(), `after ${writes} writes`).toEqual({ a: '2\n3\n', log: '>a' })
    }
  })

  it('is refused while the first run is active', async () => {
    const { map } = await project({}, { command: 'echo', values: [1] })
    const onResult = async () =>
      await expect(map({ resume: 'ended' })).rejects.toMatchObject({ code: 'NS_E_DATA_LOCKED' })
    expect((await map({ onResult })).succeeded).toBe(1)
  })

  it('reads the records of data format 2', async () => {
    const { cwd, rerun } = await project({ a: 'a', b: 'b' }, { command: ['cat', '{}'], files: ['*'] })
    const key = (name: string) =>
      shortHash([['cat', name], [[name, join(cwd, name), 1, statSync(join(cwd, name)).mtimeMs]]])
    const { path } = await JsonLinesLog.open('command', cwd, [{ words: ['cat', '{}'] }, ''])
    writeFileSync(path, `{"command":"${key('a')}","exitCode":0}\n{"command":"${key('b')}","exitCode":1}\n{"comm`)
    expect([await rerun(), await rerun()]).toEqual([['b'], []])
  })
})

it.each([
  [{ values: undefined }, 'NS_E_USAGE'],
  [{ jobs: 0 }, 'NS_E_USAGE'],
  [{ write: ['/proc/nope/deeper'] }, 'NS_E_OUTPUT_UNWRITABLE'],
  [{ cwd: '/no/such/directory' }, 'NS_E_INPUT_UNREADABLE']
])('refuses %o', async (wrong, code) => {
  await expect(client.map({ command: 'true', values: [1], ...wrong })).rejects.toMatchObject({ code })
})

it('reports a fault of the coordinator instead of isolating the commands', async () => {
  vi.spyOn(Nightshift.prototype, 'get').mockRejectedValueOnce(new NightshiftError('NS_E_INTERNAL', 'a passing fault'))
  await expect(client.map({ command: 'true', values: [1] })).rejects.toMatchObject({ code: 'NS_E_INTERNAL' })
})

it('keeps the time of a new or replaced symlink', async () => {
  const { cwd, map } = await project({}, { command: 'ln -sf nowhere link; touch -h -d @{} link', overwrite: true })
  for (const seconds of [1000, 2000]) {
    await map({ values: [seconds] })
    expect(lstatSync(join(cwd, 'link')).mtimeMs).toBe(seconds * 1000)
  }
})

it('isolates the commands only if asked, though the coordinator cannot see their directory', async () => {
  const files = { 'up.sh': 'tr a-z A-Z <$1', a: 'a', b: 'b', 'a.log': '0', 'out/keep': '' }
  const { map, tree } = await project(files, { command: 'sh up.sh {} >out/{}; printf 1 >>{}.log', files: ['?'] })
  vi.spyOn(Nightshift.prototype, 'post').mockRejectedValueOnce(
    new NightshiftError('NS_E_PLATFORM', 'no such directory')
  )
  await expect(map()).rejects.toMatchObject({ code: 'NS_E_PLATFORM', remedy: expect.stringContaining('--isolated') })
  expect(await map({ isolated: true, basefiles: ['up.sh'] })).toMatchObject({ succeeded: 2 })
  expect(tree()).toEqual({ ...files, 'out/a': 'A', 'out/b': 'B', 'a.log': '01', 'b.log': '1' })
})

it('stores the results and the receipt of an isolated run', async () => {
  const { map } = await project({ a: 'a' }, { command: 'cp {} copy', files: ['a'], isolated: true })
  expect(await map()).toMatchObject({ succeeded: 1, notices: [] })
  const id = (await client.jobs.list({ limit: 1 }))[0]?.id ?? ''
  expect((await client.jobs.outputs(id)).map(({ path }) => path)).toContain('0/copy')
  expect(await client.get(`/v1/computing/jobs/${id}/receipt`)).toMatchObject({ receipt: 'job/1' })
})

it('serves map over HTTP to the owner, and to no API key', async () => {
  const cwd = await folder({ 'a.txt': 'a' })
  const body = { cwd, command: 'tr a A <{} | tee {.}.up', files: ['*.txt'] }
  const lines: MapLine[] = []
  for await (const line of client.postLines<MapLine>('/v1/computing/map', body))
    if (!('waiting' in line)) lines.push(line)
  expect(lines).toMatchObject([{ result: { stdout: 'A' } }, { summary: { succeeded: 1, filesWritten: 1 } }])
  expect(readFileSync(join(cwd, 'a.up'), 'utf8')).toBe('A')
  const { apiKey: key } = await client.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'test' })
  const other = await connect({ url: client.url, key })
  await expect(other.post('/v1/computing/map', body)).rejects.toMatchObject({ code: 'NS_E_FORBIDDEN' })
})

describe.each([
  ['in a transaction', {}],
  ['in place', { inPlace: true }],
  ['isolated', { isolated: true }]
])('exit codes %s', (_, mode) => {
  it('mean success if they are named, and only then', async () => {
    const request = { command: 'echo {} >{}.out; exit {}', values: [0, 10, 20, 30], okCodes: [10, 20], ...mode }
    const { map, tree } = await project({}, request)
    const { results, succeeded } = await map()
    expect(results.map(it => [it.exitCode, it.succeeded])).toEqual([
      [0, false],
      [10, true],
      [20, true],
      [30, false]
    ])
    expect([succeeded, tree()['20.out']]).toEqual([2, '20\n'])
    expect((await map({ resume: 'succeeded' })).skipped).toBe(2)
  })
})

it.each([false, true])('keeps the output of a try that a later success replaced; isolated: %s', async isolated => {
  // Half of the tries find something. That none of the first 30 does has a chance of one in a billion.
  const search = 'if [ $((RANDOM % 2)) = 0 ]; then echo "find {}" | tee {}.out; seq 99999 >big; exit 14; fi; : >{}.out'
  const { map, tree } = await project({}, { command: search, values: numbers(30), tries: 60, isolated })
  const { notices, succeeded } = await map()
  expect([succeeded, new Set(Object.values(tree()))]).toEqual([30, new Set([''])])
  expect(notices.join()).toMatch(/had exited with 14.*--ok-codes/)
  const [dir = ''] = /\/\S+\/earlier-tries\/\S+$/.exec(notices.find(text => text.includes('earlier-tries')) ?? '') ?? []
  expect(readdirSync(dir)).not.toEqual([])
  for (const name of readdirSync(dir)) {
    const [, seq] = /^command-(\d+)-try-\d+$/.exec(name) ?? []
    const found = `find ${seq}\n`
    expect(treeOf(join(dir, name))).toMatchObject({ stdout: found, [`files/${seq}.out`]: found })
    expect(statSync(join(dir, name, 'files/big')).size).toBe(588_888)
  }
  rmSync(dir, { recursive: true })
})
