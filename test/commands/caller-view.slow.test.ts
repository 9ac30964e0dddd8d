import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { chmod, mkdir, readFile, rm, symlink, truncate, writeFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { CommandJobSpec, CommandResult } from '../../src/model/command.ts'
import { newJobId } from '../../src/model/task.ts'
import { type Cluster, ROUTES, shell, startCluster, text } from './cluster.ts'

const PATIENCE = { timeout: 120_000, interval: 100 }
/** Both machines see this directory as it is. */
const signals = join('/dev/shm', `nightshift-${randomBytes(6).toString('hex')}`)
let cluster: Cluster

beforeAll(async () => {
  await mkdir(join(signals, 'bin'), { recursive: true })
  await writeFile(join(signals, 'bin/desktop-tool'), '#!/bin/sh\necho own\n', { mode: 0o755 })
  cluster = await startCluster({ PATH: `${signals}/bin:${process.env['PATH']}` })
})
afterAll(async () => {
  await cluster.stop()
  await rm(signals, { recursive: true })
})

const until = async (condition: () => unknown): Promise<void> =>
  await vi.waitFor(async () => expect(await condition()).toBeTruthy(), PATIENCE)
const noticesOf = ({ events }: { events: readonly { type: string; message?: string }[] }): string[] =>
  events.flatMap(({ message }) => message ?? [])
const outcomeOf = ({ failure, stdout }: CommandResult): string => failure?.code ?? text(stdout)

async function projectWith(files: Record<string, string>): Promise<string> {
  const cwd = await cluster.project()
  await chmod(cwd, 0o755)
  for (const [name, content] of Object.entries(files)) {
    await mkdir(join(cwd, name, '..'), { recursive: true })
    await writeFile(join(cwd, name), content)
  }
  return cwd
}

async function onDesktop(spec: Partial<CommandJobSpec>, ...lines: string[]): Promise<string[]> {
  const { results } = await cluster.run({ placement: 'remote', ...spec }, shell(...lines))
  return results.map(outcomeOf)
}

it('shows each command what was written before it was submitted', async () => {
  const many = Object.fromEntries(Array.from({ length: 1100 }, (_, index) => [`large/${index}`, 'old']))
  const cwd = await projectWith({ edited: 'old', removed: 'old', 'tree/leaf': 'old', ...many })
  await symlink('edited', join(cwd, 'link'))
  const line =
    'for f in edited removed created tree tree/leaf link large/7 large/new; do cat $f 2>&- || echo -n -; done'
  const job = await cluster.start({ cwd, placement: 'remote', parallel: 1 }, shell(line), { close: false })
  await until(() => job.events.some(({ type }) => type === 'result'))
  await rm(join(cwd, 'tree'), { recursive: true })
  for (const name of ['removed', 'link']) await rm(join(cwd, name))
  for (const name of ['edited', 'created', 'tree', 'large/7', 'large/new']) await writeFile(join(cwd, name), 'new')
  await symlink('removed', join(cwd, 'link'))
  await job.add([{ ...shell(line)[0]!, seq: 2 }])
  const { results } = await job.done
  expect(results.map(outcomeOf)).toEqual(['oldold--oldoldold-', 'new-newnew--newnew'])
  expect(results[0]).toMatchObject({ machine: 'desktop', usedView: true })

  await writeFile(join(cwd, 'edited'), 'NEW')
  expect(await onDesktop({ cwd }, 'cat edited')).toEqual(['NEW'])
})

it('lets a command go on if a file is replaced between two of its reads', async () => {
  const cwd = await projectWith({ file: 'old' })
  const line = `cat file; touch ${signals}/read; until [ -e ${signals}/replaced ]; do sleep 0.1; done; cat file 2>&-; true`
  const job = await cluster.start({ cwd, placement: 'remote' }, shell(line), { close: false })
  await until(() => existsSync(join(signals, 'read')))
  await writeFile(join(cwd, 'file'), 'newer')
  await job.add([{ seq: 2, argv: ['touch', join(signals, 'replaced')] }])
  expect((await job.done).results.map(outcomeOf)).toEqual(['oldnewer', ''])
})

/** Runs a command with the network that pauses between two steps, and counts its starts. */
async function runAround(before: string, after: string, change: (file: string) => Promise<void>, other?: string) {
  const cwd = await projectWith({ file: 'old' })
  const marks = join(signals, basename(cwd))
  const line = `${before}; echo >>${marks}; until [ -e ${marks}.go ]; do sleep 0.1; done; ${after}`
  const job = await cluster.start({ cwd, placement: 'remote', network: true }, shell(line), { close: false })
  await until(() => existsSync(marks))
  await change(join(cwd, 'file'))
  // Its start makes the machine catch up.
  await job.add(other === undefined ? [] : [{ seq: 2, argv: ['sh', '-c', `${other}; touch ${marks}.go`] }])
  if (other === undefined) await writeFile(`${marks}.go`, '')
  const { results } = await job.done
  return { outcomes: results.map(outcomeOf), starts: (await readFile(marks)).length }
}

const rewrite = async (file: string): Promise<void> => await writeFile(file, 'newer')

it.each([
  ['exec 3<file; cat file', rewrite, ['oldold', 'newer']],
  ['exec 3>>file; echo -n + >&3', rewrite, ['old+', 'newer']],
  ['exec 3<file; cat file', rm, ['oldold', '']]
])('lets a command with the network keep a file that it has open: %s', async (open, change, outcomes) => {
  expect(await runAround(open, 'cat file', change, 'cat file 2>&-')).toEqual({ outcomes, starts: 1 })
})

it('keeps a finished command if the version that it has overwritten is gone', async () => {
  expect(await runAround('echo mine >file', 'cat file', rewrite)).toEqual({ outcomes: ['mine\n'], starts: 1 })
})

it('records the same changes as on the caller', async () => {
  const line = 'echo more >> log; echo x > empty; chmod 700 script; rm -r gone again; mkdir again; ln -s log link'
  const files = { log: 'first\n', empty: '', script: 'true', 'gone/deep/file': '', 'again/file': '' }
  const changesOn = async (placement: 'local' | 'remote') => {
    const [result] = (await cluster.run({ cwd: await projectWith(files), placement }, shell(line))).results
    return result?.changes.map(({ kind, path }) => `${kind} ${path}`).sort()
  }
  const local = await changesOn('local')
  expect(local).toEqual(expect.arrayContaining(['append log', 'attributes script', 'remove again/file']))
  expect(await changesOn('remote')).toEqual(local)
})

it('moves a command that touches a withheld file to the caller, although it ignores the error', async () => {
  const cwd = await projectWith({ '.env': 'SCALE=100' })
  // the laptop's slots stay busy until the desktop has started a command
  const line = `[ $HOSTNAME = laptop ] || : > ${signals}/tried; until [ -e ${signals}/tried ]; do sleep 0.1; done
    . ./.env 2>&-; echo -n \${SCALE:-1}`
  const job = await cluster.start({ cwd }, [], { close: false })
  await until(() => job.events.some(event => event.type === 'status' && event.slots === 4))
  await job.add(shell(line, line, line, line))
  const done = await job.done
  expect(done.results.map(result => `${result.machine} ${outcomeOf(result)}`)).toEqual(Array(4).fill('laptop 100'))
  expect(noticesOf(done)).toEqual([expect.stringMatching(/\/\.env\b.*--basefile/)])

  expect(await onDesktop({ cwd, env: { NIGHTSHIFT_BASEFILES: '.env' } }, line)).toEqual(['100'])
  expect(await onDesktop({ cwd }, line, 'ls -A; test -s .env')).toEqual(['NEEDS_CALLER', '.env\n'])
})

it("answers as the caller's machine does about permissions, devices, inodes and blocks", async () => {
  const files = { 'd/plain': 'x'.repeat(9000), 'd/program': '', 'd/closed': '', 'd/sparse': '' }
  const [cwd, other] = [await projectWith(files), await projectWith(files)]
  await chmod(cluster.root, 0o755)
  const lines = [cwd, other].flatMap(directory => {
    execFileSync('sh', ['-c', 'chmod 755 d/program; chmod 044 d/closed; truncate -s 50M d/sparse'], { cwd: directory })
    const questions = [
      'find d -type f -executable',
      'find d ! -readable',
      'du -sxk d',
      'find d -inum $(stat -c %i d/plain)',
      'stat -f -c %b d'
    ]
    return questions.map(question => `cd ${directory}; ${question}`)
  })
  const { results } = await cluster.run({ cwd, inPlace: true, placement: 'local' }, shell(...lines))
  expect(results.map(outcomeOf)).not.toContain('')
  expect(await onDesktop({ cwd, env: { NIGHTSHIFT_SHARE: 'all' } }, ...lines)).toEqual(results.map(outcomeOf))
})

it('moves a line whose pipeline has met an illegal instruction, without using a try', async () => {
  const cwd = await projectWith({ sim: '[ $HOSTNAME = laptop ] || kill -ILL $$; echo right' })
  const job = await cluster.start({ cwd, tries: 1 }, [], { close: false })
  await until(() => job.events.some(event => event.type === 'status' && event.slots === 4))
  await job.add(shell(...['', '; true', '', '; true'].map(rest => `bash sim | sort${rest}`)))
  const done = await job.done
  expect(done.results.map(outcomeOf)).toEqual(Array(4).fill('right\n'))
  expect(noticesOf(done)).toEqual([expect.stringContaining('-march=native')])
  expect(await onDesktop({}, 'false | true; echo ${PIPESTATUS[@]}; : word; echo $_; (exit 7); echo $?')).toEqual([
    '1 0\nword\n7\n'
  ])
})

it('sends a snapshot the files that were edited during the job', async () => {
  const cwd = await projectWith({ settings: 'old' })
  const spec = { cwd, placement: 'remote', env: { NIGHTSHIFT_SHARE: 'snapshot' } } as const
  const job = await cluster.start(spec, shell('cat settings; sleep 2'), { close: false, snapshot: ['settings'] })
  await until(() => job.events.some(({ type }) => type === 'result'))
  await writeFile(join(cwd, 'settings'), 'new')
  await job.add([{ seq: 2, argv: ['cat', 'settings'] }])
  expect((await job.done).results.map(outcomeOf)).toEqual(['old', 'new'])
})

it('moves a command that opens a FIFO, and one that leaves the project', async () => {
  const [cwd, other] = [await projectWith({ own: 'own' }), await projectWith({ data: 'data' })]
  execFileSync('mkfifo', [join(cwd, 'fifo')])
  const lines = ['cat own', `cat ${other}/data`, 'cat fifo']
  expect(await onDesktop({ cwd }, ...lines)).toEqual(['own', 'NEEDS_CALLER', 'NEEDS_CALLER'])
})

it('keeps the view when a command renames a directory', async () => {
  const cwd = await projectWith({ 'old/file': '' })
  const job = await cluster.start({ cwd }, [], { close: false })
  await until(() => job.events.some(event => event.type === 'status' && event.slots === 4))
  await job.add(shell(...Array<string>(4).fill(`perl -e 'rename "old", "new" or die $!'`)))
  const { results } = await job.done
  expect(results).toMatchObject(Array(4).fill({ exitCode: 0, attempts: 1 }))
  expect(results.filter(({ usedView }) => usedView)).toHaveLength(2)
})

it('fetches only the part of a large file that is read', async () => {
  const cwd = await projectWith({ large: '' })
  await truncate(join(cwd, 'large'), 2 * 1024 ** 3)
  const cache = join(cluster.desktop.dataDir, 'commands/cache')
  const cachedMiB = (): number => parseInt(execFileSync('du', ['-sm', cache], { encoding: 'utf8' }))
  const line = (file: string): string => `dd if=${file} bs=64K skip=16001 count=16 2>&- | wc -c`
  await onDesktop({ cwd: await projectWith({ small: 'x' }) }, `cat small; ${line('small')}`)
  const before = cachedMiB()
  expect(await onDesktop({ cwd }, line('large'))).toEqual([`${1024 ** 2}\n`])
  expect(cachedMiB() - before).toBeLessThan(8)
})

it('runs a program that only the other machine has only with a snapshot', async () => {
  const { results } = await cluster.run({ placement: 'remote' }, shell('desktop-tool'))
  expect(results).toMatchObject([{ usedView: true, exitCode: 127 }])
  expect(await onDesktop({ env: { NIGHTSHIFT_SHARE: 'snapshot' } }, 'desktop-tool')).toEqual(['own\n'])
})

describe('an exported secret', () => {
  const env = { API_TOKEN: randomBytes(8).toString('hex'), DATABASE: 'postgres://me:word@example.org', SCALE: '3' }
  const files = {
    present: '[ -n "$API_TOKEN" ] && echo -n set$SCALE',
    hashed: 'echo $API_TOKEN | cksum',
    printed: 'env | grep -i ^data',
    written: 'env >saved'
  }

  it('is there for a test of its presence, and fails every use', async () => {
    const lines = Object.keys(files).map(name => `sh ${name}`)
    const outcomes = await onDesktop({ cwd: await projectWith(files), env }, ...lines)
    expect(outcomes).toEqual(['set3', 'NEEDS_CALLER', 'NEEDS_CALLER', 'NEEDS_CALLER'])
  })

  it('is sent if the command line or the job names it', async () => {
    const cwd = await projectWith({ print: 'echo -n $API_TOKEN' })
    expect(await onDesktop({ cwd, env }, 'echo -n $API_TOKEN')).toEqual([env.API_TOKEN])
    expect(await onDesktop({ cwd, env, forwardEnv: ['API_TOKEN'] }, 'sh print')).toEqual([env.API_TOKEN])
    expect(await onDesktop({ cwd, env: { ...env, NIGHTSHIFT_ENV: 'A,API_TOKEN' } }, 'sh print')).toEqual([
      env.API_TOKEN
    ])
  })

  it("moves a command that uses it to the caller's machine, and names the option", async () => {
    const job = await cluster.start({ cwd: await projectWith({ print: 'echo -n $API_TOKEN' }), env }, [], {
      close: false
    })
    await until(() => job.events.some(event => event.type === 'status' && event.slots === 4))
    await job.add(shell(...Array<string>(4).fill('sh print')))
    const done = await job.done
    expect(done.results.map(outcomeOf)).toEqual(Array(4).fill(env.API_TOKEN))
    expect(noticesOf(done)).toEqual([expect.stringContaining('--env API_TOKEN')])
  })
})

it('lets a read wait through a restart of the coordinator, and kills a command that waits', async () => {
  const spec = { cwd: await projectWith({ 'unseen/file': 'found' }), placement: 'remote' as const }
  const options = { resumption: { id: newJobId({ bytes: randomBytes }) } }
  const log = join(signals, 'log')
  const hasLogged = (word: string) => async () => (await readFile(log, 'utf8').catch(() => '')).includes(word)
  const commands = shell(
    // the programs are loaded first
    `timeout 60 cat /dev/null; sleep 0; echo started >> ${log}; until [ -e ${signals}/go ]; do sleep 0.1; done
     timeout -s KILL 1 cat unseen/file; echo killed >> ${log}; cat unseen/file`
  )
  const first = await cluster.start(spec, commands, options)
  first.done.catch(() => undefined)
  await until(hasLogged('started'))
  await cluster.coordinator.stop('SIGKILL')
  await writeFile(join(signals, 'go'), '')
  await until(hasLogged('killed'))
  await cluster.startCoordinator()
  await until(async () => {
    const { machines } = (await cluster.api.call('GET', `${ROUTES}/capacity`)) as { machines: unknown[] }
    return machines.length === 2
  })
  const { results } = await cluster.run(spec, commands, options)
  expect(results.map(outcomeOf)).toEqual(['found'])
  expect(await readFile(log, 'utf8')).toBe('started\nkilled\n')
})
