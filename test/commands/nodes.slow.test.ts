import { spawnSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { mkdir, readdir, readlink, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import type { CommandJobSpec } from '../../src/model/command.ts'
import { Api } from '../support/nodes.ts'
import { type Cluster, printed, processState, ROUTES, shell, SNAPSHOT_ONLY, startCluster, text } from './cluster.ts'
import { applyResult, createFixture, LINES, NAMED, runInShell, SNAPSHOT } from './shell-oracle.ts'

const PATIENT = { timeout: 60_000 }
const LOCAL = { placement: 'local' } as const
let cluster: Cluster

beforeAll(async () => {
  cluster = await startCluster({}, [], SNAPSHOT_ONLY)
  await vi.waitUntil(async () => (await cluster.api.call('GET', `${ROUTES}/capacity`)).machines.length === 2, PATIENT)
})
afterAll(async () => await cluster.stop())

/** Submits once both machines have their slots. */
async function startOnBoth(spec: Partial<CommandJobSpec>, line: string, count: number) {
  const job = await cluster.start(spec, [], { close: false })
  await vi.waitUntil(
    () => job.events.some(event => event.type === 'status' && event.slots === (spec.parallel ?? 4)),
    PATIENT
  )
  await job.add(shell(...Array<string>(count).fill(line)))
  return job
}

describe.each(['local', 'remote'] as const)('placement %s', placement => {
  it('gives the output and files that bash gives, through an overlay', async () => {
    const cwd = createFixture(await cluster.project())
    const commands = shell(...LINES).map(command => ({ ...command, files: NAMED }))
    const { results, blobDir, events } = await cluster.run({ cwd, placement, parallel: 1 }, commands, {
      snapshot: SNAPSHOT
    })
    expect(events.filter(({ type }) => type === 'notice')).toEqual([])
    for (const [i, line] of LINES.entries())
      expect(applyResult(line, results[i]!, blobDir, await cluster.project())).toEqual(
        runInShell(line, await cluster.project())
      )
  })

  it('passes variables, functions and standard input, and stores no variable', async () => {
    const [cwd, secret] = [await cluster.project(), randomUUID()]
    await writeFile(join(cwd, 'in'), '0123456789')
    const env = { SECRET: secret, 'BASH_FUNC_f%%': '() { echo ${#SECRET} $PARALLEL_SEQ $1; cat; }' }
    const stdin = [{ data: btoa('head') }, { path: 'in', offset: 2, size: 3 }]
    const { results } = await cluster.run(
      { cwd, env, forwardEnv: ['SECRET'], placement, slotToken: 'SLOT', parallel: 1 },
      [{ seq: 7, argv: ['bash', '-c', 'f SLOT'], stdin }]
    )
    expect(text(results[0]?.stdout)).toBe('36 7 1\nhead234')
    expect(spawnSync('grep', ['-rlF', secret, cluster.root]).stdout.toString()).toBe('')
  })

  it('records writes through a symlink, refuses others, and hides keys and the network', async () => {
    const [cwd, scratch] = [await cluster.project(), await cluster.project()]
    const readOnly = cluster[placement === 'local' ? 'laptop' : 'desktop'].dataDir
    await symlink(scratch, join(cwd, 'results'))
    const { dataDir } = placement === 'local' ? cluster.coordinator : cluster.desktop
    const commands = shell('touch results/r', `touch ${readOnly}/x`, `ls ${dataDir}; readlink /proc/self/ns/net`)
    const { results } = await cluster.run({ cwd, placement, network: false }, commands, { snapshot: ['results'] })
    expect(results[0]?.changes).toMatchObject([{ kind: 'file', path: join(scratch, 'r') }])
    expect(results[1]).toMatchObject({ exitCode: 1, notes: [expect.stringContaining('--write')] })
    expect(text(results[2]?.stdout)).toMatch(/^net:\S+\n$/)
    expect(text(results[2]?.stdout).trim()).not.toBe(await readlink('/proc/self/ns/net'))
  })

  it('renames a directory', async () => {
    const cwd = await cluster.project()
    await mkdir(join(cwd, 'd'))
    const { results } = await cluster.run({ cwd, placement, tries: 1 }, shell(`perl -e 'rename "d", "e" or die $!'`), {
      snapshot: ['d']
    })
    expect(results[0]).toMatchObject({
      exitCode: 0,
      changes: [
        { kind: 'remove', path: 'd' },
        { kind: 'directory', path: 'e' }
      ]
    })
  })
})

it("keeps the end of a failed command's long output in the job's log and error", async () => {
  const { id } = await cluster.run({ ...LOCAL, tries: 1 }, shell('seq 100000 >&2; echo the real cause >&2; false'))
  const job = `/v1/computing/jobs/${id}`
  expect((await cluster.api.call('GET', job)).job.run.error.message).toContain('the real cause')
  expect(await cluster.api.call('GET', `${job}/logs`)).toMatch(/not logged.*100000.*the real cause/)
  await cluster.api.call('DELETE', job)
})

it('retries from the original files, and lists the failure with its machine', async () => {
  const { id, results } = await cluster.run(
    { ...LOCAL, tries: 2 },
    shell('echo oops >&2; [ -e f ] || { touch f; false; }', 'true')
  )
  expect(results[0]).toMatchObject({ exitCode: 1, attempts: 2, machine: 'laptop' })
  const [listed] = (await cluster.api.call('GET', '/v1/computing/jobs')).data
  expect(listed.run).toMatchObject({
    id,
    state: 'FAILED',
    chunks: { total: 2, done: 1, failed: 1 },
    error: { message: expect.stringContaining('laptop') }
  })
  const job = `/v1/computing/jobs/${id}`
  expect((await cluster.api.call('GET', `${job}/tasks?state=failed`)).total).toBe(2)
  expect((await cluster.api.call('GET', `${job}/explain`)).costs).toMatchObject({ first: 2, retries: 1 })
  expect(await cluster.api.call('GET', `${job}/logs`)).toContain('oops')
  await cluster.api.call('DELETE', job)
  expect((await cluster.api.request('GET', job)).body.error.code).toBe('NS_E_JOB_UNKNOWN')
})

it('drops a machine that fails what another completes', async () => {
  const { state, machines } = await (await startOnBoth({ tries: 2 }, '[ $HOSTNAME = laptop ]', 12)).done
  expect(state).toBe('COMPLETED')
  expect(machines).toMatchObject([
    { name: 'laptop', succeeded: 12 },
    { name: 'desktop', dropped: expect.any(String) }
  ])
})

it('does not accept a success for which a file had not travelled', async () => {
  const cwd = await cluster.project()
  await writeFile(join(cwd, '.hidden'), 'x\n')
  const { results } = await (await startOnBoth({ cwd, tries: 1 }, 'cat .hidden | wc -l', 4)).done
  expect(results.map(({ stdout }) => text(stdout))).toEqual(Array(4).fill('1\n'))
})

it('runs in place only where the directory is, and as many at a time as asked', async () => {
  const cwd = await cluster.project()
  const barrier = 'touch $PARALLEL_JOBSLOT; until [ $(ls | wc -l) = 6 ]; do sleep 0.1; done'
  const { machines } = await cluster.run({ cwd, inPlace: true, parallel: 6 }, shell(...Array<string>(6).fill(barrier)))
  expect(await readdir(cwd)).toEqual(['1', '2', '3', '4', '5', '6'])
  expect(machines[0]).toMatchObject({ name: 'laptop', succeeded: 6 })
})

it('counts shared pages once, and fails only the command that exceeds the machine', async () => {
  const python = (code: string): string => `python3 -c 'import os, time; ${code}'`
  const { results } = await cluster.run(
    LOCAL,
    shell(
      python('x = b"a" * (200 << 20); os.fork(); os.fork(); time.sleep(1)'),
      python('x = b"a" * (700 << 20); time.sleep(60)')
    )
  )
  expect(results).toMatchObject([
    { exitCode: 0, attempts: 1 },
    { failure: { code: 'MEMORY_EXCEEDED' }, attempts: 2 }
  ])
})

it('ends a command and its detached children at the timeout', async () => {
  const { results } = await cluster.run(
    { ...LOCAL, timeoutMs: 1500, tries: 1 },
    shell('trap "" TERM; setsid sleep 99 & echo -n $!; wait')
  )
  expect(results[0]?.failure?.code).toBe('TIMEOUT')
  expect(await processState(text(results[0]?.stdout))).toBe('gone')
})

it('keeps progress over a pause, which does not count towards the timeout', async () => {
  const node = await Api.of(cluster.laptop.dataDir)
  const job = await cluster.start(
    { ...LOCAL, timeoutMs: 5000, liveOutput: true },
    shell(`exec perl -e '$SIG{CONT} = sub { sleep 1; exit }; syswrite STDOUT, $$; sleep 99'`)
  )
  const pid = await vi.waitUntil(() => printed(job.events)[0], PATIENT)
  await node.call('POST', '/v1/owner/pause', {})
  await vi.waitUntil(async () => (await processState(pid)) === 'T', PATIENT)
  await delay(5000)
  await node.call('POST', '/v1/owner/resume', {})
  expect((await job.done).results).toMatchObject([{ exitCode: 0, attempts: 1 }])
})

it("refuses an API key, even the owner's", async () => {
  const { apiKey } = await cluster.api.call('POST', '/v1/auth/api_key', { name: 'test' })
  const answer = await cluster.api
    .as(String(apiKey))
    .request('POST', ROUTES, { spec: { name: 'x', cwd: cluster.root, env: {} } })
  expect(answer.body.error.code).toBe('NS_E_FORBIDDEN')
})

it('ends the commands of a killed worker and runs them elsewhere', async () => {
  const job = await startOnBoth({ liveOutput: true, tries: 1 }, '[ $HOSTNAME = laptop ] || { echo $$; sleep 99; }', 4)
  const pid = await vi.waitUntil(() => printed(job.events)[0], PATIENT)
  await cluster.desktop.stop('SIGKILL')
  expect((await job.done).results).toMatchObject(Array.from({ length: 4 }, () => ({ exitCode: 0, machine: 'laptop' })))
  await expect.poll(async () => await processState(pid), PATIENT).toBe('gone')
})
