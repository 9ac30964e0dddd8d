import { createHash, randomUUID } from 'node:crypto'
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import type { CommandJobSpec } from '../../src/model/command.ts'
import { Api, startNode } from '../support/nodes.ts'
import { type Cluster, printed, processState, ROUTES, shell, SNAPSHOT_ONLY, startCluster, text } from './cluster.ts'
import { PERL_RUNNER, perlRequest, replyTexts } from './perl-runner.ts'

const PATIENT = { timeout: 60_000, interval: 20 }
const LOCAL = { placement: 'local', parallel: 1 } as const
const REMOTE = { placement: 'remote', parallel: 1 } as const
let cluster: Cluster

beforeAll(async () => {
  cluster = await startCluster({}, [], SNAPSHOT_ONLY)
  await vi.waitUntil(async () => (await cluster.api.call('GET', `${ROUTES}/capacity`)).machines.length === 2, PATIENT)
})
afterAll(async () => await cluster.stop())

async function open(spec: Partial<CommandJobSpec>) {
  const cwd = spec.cwd ?? (await cluster.project())
  const job = await cluster.start({ persistent: PERL_RUNNER, liveOutput: true, cwd, ...spec }, [], { close: false })
  const route = `${ROUTES}/${job.id}`
  onTestFinished(async () => {
    await Promise.all([cluster.api.call('POST', `${route}/cancel`, {}), job.done])
  })
  if (spec.placement === undefined)
    await vi.waitUntil(() => job.events.some(event => event.type === 'status' && event.slots === 4), PATIENT)
  const post = async (body: object) =>
    (await cluster.api.request('POST', `${route}/requests`, body)).body as { error?: { code: string } }
  const resultOf = async (seq: number) => {
    const results = () => job.events.flatMap(event => (event.type === 'result' ? event.result : []))
    const result = await vi.waitUntil(() => results().find(other => other.seq === seq), PATIENT)
    const { replies = { data: '' } } = result
    const frames =
      'data' in replies ? Buffer.from(replies.data, 'base64') : readFileSync(join(job.blobDir, replies.blob))
    return { ...result, texts: replyTexts(frames), code: result.failure?.code }
  }
  let count = 0
  const call = async (...calls: string[]) => {
    const seq = ++count
    expect(await post({ requests: [perlRequest(seq, ...calls)] })).toEqual({})
    return await resultOf(seq)
  }
  /** The idle machines get two each. */
  const callOnAllSlots = async (line: string) => {
    const requests = Array.from({ length: 4 }, () => perlRequest(++count, line))
    await post({ requests })
    return await Promise.all(requests.map(async ({ seq }) => await resultOf(seq)))
  }
  return { ...job, cwd, route, post, call, callOnAllSlots }
}

describe.each([LOCAL, REMOTE])('placement $placement', spec => {
  it('keeps the process warm, and attributes output to its request', async () => {
    const job = await open(spec)
    expect((await job.call('++$n', '++$n')).texts).toEqual(['1', '2'])
    const { texts, stdout, stderr } = await job.call('print "a" x 60000; system "echo b >/dev/stderr"; ++$n')
    expect([texts, stdout.size, text(stderr)]).toEqual([['3'], 60_000, 'b\n'])
    await job.post({ close: true })
    expect((await job.done).state).toBe('COMPLETED')
  })

  it('passes large values and replies, and releases both', async () => {
    const job = await open(spec)
    const value = randomUUID().repeat(50_000)
    const hash = createHash('sha256').update(value).digest('hex')
    const put = async (body: string) =>
      await cluster.api.request('PUT', `${job.route}/values/${hash}`, Buffer.from(body))
    expect((await put('other')).body.error.code).toBe('NS_E_BLOB_CORRUPT')
    await put(value)
    expect((await job.call(`value('${hash}')`, '7')).texts).toEqual([value, '7'])
    await job.post({ ack: [1], release: [hash] })
    expect(readdirSync(job.blobDir)).toEqual([])
    expect((await job.post({ requests: [perlRequest(2, hash)] })).error?.code).toBe('NS_E_BLOB_MISSING')
  })
})

it.each([
  ['kill SEGV => $$', 'PROCESS_EXITED'],
  ['fork or sleep 99; exit 0', 'PROCESS_EXITED'],
  [`print $out pack('a Q>', 'R', 1e6), 'x' x 1e5; exit`, 'PROCESS_EXITED'],
  ['print $out "not a frame"; sleep 99', 'PROCESS_EXITED']
])('keeps the replies before %s, and starts a new process', async (line, code) => {
  const job = await open({ ...LOCAL, memoryMiB: 30 })
  expect(await job.call('++$n', line, '3')).toMatchObject({ texts: ['1'], code, attempts: 1 })
  expect((await job.call('++$n')).texts).toEqual(['1'])
})

it('gives a call that exceeds its memory one more try in a fresh process', async () => {
  const job = await open({ ...LOCAL, memoryMiB: 60 })
  const leak = 'push @kept, \\(my $x = ""); vec(${$kept[-1]}, 4e7, 8) = 1; sleep 99 if @kept > 1; "ok"'
  expect(await job.call(leak, leak)).toMatchObject({ texts: ['ok', 'ok'], attempts: 2 })
  expect(await job.call(leak)).toMatchObject({ texts: ['ok'], attempts: 2 })
  const tooLarge = { texts: ['1'], code: 'MEMORY_EXCEEDED', attempts: 2 }
  expect(await job.call('++$n', '$x = "a" x 8e7; sleep 99', '3')).toMatchObject(tooLarge)
})

it('runs neither finished nor returned calls when it restarts a request with more memory', async () => {
  const job = await open(LOCAL)
  const result = await job.call(
    'append("log", "x")',
    'put("P", ""); mkdir "once" and vec($x, 7e8, 8) = 1 and sleep 99; 2',
    '3'
  )
  expect(job.events.find(({ type }) => type === 'partial')).toMatchObject({ count: 1, replies: { size: 10 } })
  expect(result).toMatchObject({ texts: ['1', '2'], attempts: 2 })
  expect(readFileSync(join(job.cwd, 'log'), 'utf8')).toBe('x')
})

it('tells a process that cannot start from a call that crashes', async () => {
  const job = await open({ ...LOCAL, persistent: { argv: ['/missing'] } })
  expect((await job.call('1')).code).toBe('START_FAILED')
})

it('kills and drops cancelled requests', async () => {
  const job = await open(LOCAL)
  await job.post({ requests: [perlRequest(8, 'print $$; sleep 99'), perlRequest(9, 'mkdir "ran"')] })
  const pid = await vi.waitUntil(() => printed(job.events)[0], PATIENT)
  await job.post({ cancel: [8, 9] })
  await job.call('1')
  await job.post({ close: true })
  expect((await job.done).results).toMatchObject([{ seq: 1 }])
  expect([await processState(pid), readdirSync(job.cwd)]).toEqual(['gone', []])
})

it('lets other jobs run, whether it is idle or has a backlog', async () => {
  const job = await open({ placement: 'local' })
  await job.callOnAllSlots('1')
  expect((await cluster.run({ ...LOCAL, cores: 2 }, shell('true'))).state).toBe('COMPLETED')
  await job.post({ requests: Array.from({ length: 5000 }, (_, i) => perlRequest(i + 5, 'select $a, $a, $a, 0.2')) })
  expect((await cluster.run({ ...LOCAL, cores: 2 }, shell('true'))).state).toBe('COMPLETED')
})

it('suspends a call while the worker is paused', async () => {
  const [job, node] = [await open(LOCAL), await Api.of(cluster.laptop.dataDir)]
  const result = job.call('$SIG{CONT} = sub { $n++ }; print $$; sleep 1 until $n; 5')
  const pid = await vi.waitUntil(() => printed(job.events)[0], PATIENT)
  await node.call('POST', '/v1/owner/pause', {})
  await vi.waitUntil(async () => (await processState(pid)) === 'T', PATIENT)
  await node.call('POST', '/v1/owner/resume', {})
  expect(await result).toMatchObject({ texts: ['5'], attempts: 1 })
})

describe('on another machine', () => {
  async function messyProject(): Promise<string> {
    const [cwd, outside] = [await cluster.project(), await cluster.project()]
    for (const name of ['data', 'src', 'out']) mkdirSync(join(cwd, name))
    for (const name of ['src/a', 'data/b', 'data/c.big', '.env']) writeFileSync(join(cwd, name), name)
    writeFileSync(join(cwd, '.gitignore'), '*.big\nout\n')
    writeFileSync(join(outside, 'd'), 'd')
    symlinkSync(outside, join(cwd, 'linked'))
    symlinkSync('src/a', join(cwd, 'alias'))
    return cwd
  }

  it('reads the project and named directories, and brings new files back', async () => {
    const [cwd, library] = [await messyProject(), await messyProject()]
    const job = await open({ ...REMOTE, cwd, persistent: { ...PERL_RUNNER, paths: [library, '/missing'] } })
    const { texts } = await job.call('slurp("alias")', 'list("src")', 'slurp("absent")', `slurp("${library}/data/b")`)
    expect(texts).toEqual(['src/a', 'a', 'none', 'data/b'])
    const sizes = [1, 60_001, 60_002, 60_003, 60_004, 60_005, 60_006, 200_000]
    await job.call('mkdir "out/new"', ...sizes.map(size => `append("out/new/${size}", ${size % 10} x ${size})`))
    for (const size of sizes)
      expect(readFileSync(join(cwd, `out/new/${size}`), 'utf8')).toBe(`${size % 10}`.repeat(size))
  })

  it('never answers from other files than the caller has', async () => {
    const job = await open({ ...REMOTE, cwd: await messyProject() })
    const unreported = 'open my $f, "<", "src/a" or die; <$f>'
    expect((await job.call(unreported)).texts).toEqual(['src/a'])
    for (const name of ['src/a', 'late']) writeFileSync(join(job.cwd, name), 'new')
    expect(await job.call(unreported)).toMatchObject({ error: 'died' })
    for (const line of [
      ...['src/a', 'late', '.env', 'data/c.big', 'linked/d'].map(path => `slurp("${path}")`),
      ...['data/b', 'late', `/var/tmp/${randomUUID()}`].map(path => `append("${path}", "x")`),
      'list("data")',
      'unlink "data/b"',
      'append("partial", "x"); die'
    ])
      expect(await job.call(line), line).toMatchObject({ code: 'NEEDS_CALLER', texts: [] })
    expect(existsSync(join(job.cwd, 'partial'))).toBe(false)
  })

  it('distrusts and replaces a process that has seen other files', async () => {
    const job = await open({ ...REMOTE, cwd: await messyProject() })
    await job.call('1')
    const results = await job.callOnAllSlots('$cached //= slurp(".env")')
    expect(results.flatMap(({ texts }) => texts)).toEqual([])
    expect((await job.call('$cached // "fresh"')).texts).toEqual(['fresh'])
  })

  it("leaves such calls to the caller's machine, once each, and says so", async () => {
    const job = await open({ cwd: await messyProject() })
    for (const result of await job.callOnAllSlots('append("src/a", "!")')) expect(result.machine).toBe('laptop')
    expect(readFileSync(join(job.cwd, 'src/a'), 'utf8')).toBe('src/a!!!!')
    await vi.waitUntil(
      () => job.events.some(event => event.type === 'notice' && /desktop.*src\/a/.test(event.message)),
      PATIENT
    )
  })
})

it('rejects commands in a persistent job, and requests in another', async () => {
  const [job, plain] = [await open(LOCAL), await cluster.run(LOCAL, [])]
  for (const [route, body] of [
    [`${job.route}/tasks`, { commands: shell('true') }],
    [`${ROUTES}/${plain.id}/requests`, { requests: [perlRequest(1, '1')] }],
    [ROUTES, { spec: { name: 'x', cwd: job.cwd, env: {}, persistent: PERL_RUNNER, inPlace: true } }]
  ] as const)
    expect((await cluster.api.request('POST', route, body)).body.error.code).toBe('NS_E_USAGE')
})

it("gives nothing to a worker that is not the owner's, although it would accept", async () => {
  const { addresses, peerId } = cluster.coordinator
  const other = await startNode('worker', join(cluster.root, 'other'), ['--peer', addresses[0] ?? '', '--own', peerId])
  onTestFinished(async () => await other.stop('SIGKILL'))
  await vi.waitUntil(
    async () => JSON.stringify(await cluster.api.call('GET', '/v1/computing/machines')).includes(other.peerId),
    PATIENT
  )
  const job = await open({})
  await job.callOnAllSlots('1')
  await job.post({ close: true })
  expect((await job.done).machines.map(({ name }) => name)).toEqual(['laptop', 'desktop'])
})

it('expires when its reader is gone', async () => {
  const spec = { name: 'x', cwd: await cluster.project(), env: {}, persistent: PERL_RUNNER }
  const { id } = await cluster.api.call('POST', ROUTES, { spec })
  const { url, token } = JSON.parse(readFileSync(join(cluster.coordinator.dataDir, 'api.json'), 'utf8'))
  const read = async () =>
    await fetch(`${url}${ROUTES}/${id}/events`, { headers: { authorization: `Bearer ${token}` } })
  const { body } = await read()
  // The first status may be older than the reader. One with this request comes from a tick that has noted the reader.
  let request: Promise<unknown> | undefined
  for await (const bytes of body as unknown as AsyncIterable<Uint8Array>) {
    if (Buffer.from(bytes).includes('"running":1')) break
    await (request ??= cluster.api.call('POST', `${ROUTES}/${id}/requests`, { requests: [perlRequest(1, 'sleep 99')] }))
  }
  const isCancelled = async () =>
    JSON.stringify(await cluster.api.call('GET', `/v1/computing/jobs/${id}`)).includes('CANCELLED')
  await vi.waitUntil(isCancelled, { ...PATIENT, interval: 500 })
  expect(await (await read()).text()).toContain('NS_E_JOB_TIMEOUT')
})

it('ends the processes of a killed worker and runs its requests elsewhere', async () => {
  const job = await open({})
  const results = job.callOnAllSlots('if ($ENV{NIGHTSHIFT_REMOTE}) { print $$; sleep 99 } 4')
  const pid = await vi.waitUntil(() => printed(job.events)[0], PATIENT)
  await cluster.desktop.stop('SIGKILL')
  expect((await results).flatMap(({ texts }) => texts)).toEqual(['4', '4', '4', '4'])
  await expect.poll(async () => await processState(pid), PATIENT).toBe('gone')
})
