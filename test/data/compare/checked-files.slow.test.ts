import { join } from 'node:path'
import { Readable } from 'node:stream'
import { readdirSync, readFileSync } from 'node:fs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { JobView } from '../../../src/model/job-view.ts'
import { NO_ENGINE } from '../../../src/runtime/containers/container-executor.ts'
import { archiveOf, BUSYBOX, makeImage, tar } from '../../containers/support/image.ts'
import { client, CONTAINERS } from '../../containers/support/python.ts'
import { nightshift } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'

const IMAGE = 'localhost/tools:1'
const RANDOM = 'od -An -N8 -tx8 /dev/urandom'
const SCRIPT = `cd "$TASK_RESULTS_DIR"
cat "$TASK_DIR/data.bin" >$CHUNK_NUMBER.answer
{ echo header; ${RANDOM}; } >$CHUNK_NUMBER.state`

async function app(script: string, more: object): Promise<string> {
  const manifest = { name: 'checked', version: '1.0', entrypoint: 'main.sh', determinism: 'bitwise', ...more }
  return await folder({ 'manifest.json': manifest, 'app/main.sh': script, 'example/data.bin': '7' })
}

describe('a job', () => {
  let network: LocalNetwork
  let data: string[]
  beforeAll(async () => {
    network = await localNetwork(2, '1000', { ...CONTAINERS, socket: NO_ENGINE })
    data = ['--data', join(network.dir, 'coordinator')]
    const layer = await tar([
      { name: 'bin/', type: 'directory' },
      { name: 'bin/busybox', content: readFileSync(BUSYBOX!) },
      ...['sh', 'od', 'cat', 'head', 'sed'].map(name => ({
        name: `bin/${name}`,
        type: 'symlink' as const,
        linkname: 'busybox'
      }))
    ])
    const archive = await archiveOf(makeImage([layer]), IMAGE)
    await client(network).putStream(`/v1/dev/images?name=${IMAGE}`, Readable.from([archive]))
  })
  afterAll(async () => await network.close())

  async function run(more: object, ...options: string[]) {
    const dir = await folder(Object.fromEntries(['1', '2', '3', '4'].map(name => [`in/${name}`, name])))
    const container = { platform: 'docker', platform_config: { container: IMAGE } }
    const named = ['--app', await app(SCRIPT, { ...container, ...more }), '--input', join(dir, 'in'), ...data]
    const ran = await nightshift('job', 'run', ...named, '--replicas', '2', '--out', join(dir, 'out'), ...options)
    const [id = ''] = /j-[a-z0-9]{16}/.exec(ran.stdout + ran.stderr) ?? []
    const job = JSON.parse((await nightshift('job', 'describe', id, ...data, '--output', 'json')).stdout) as JobView
    return { ran, job, dir, named }
  }

  it.each([
    ['an option', {}, ['--check', '*.answer']],
    ['its manifest', { check: ['*.answer'] }, []]
  ])('compares the files that %s names, and delivers the others unverified', async (_, more, options) => {
    const { ran, job, dir, named } = await run(more, ...options)
    const unverified = ['all files except *.answer']
    expect(job, ran.stderr).toMatchObject({
      ...{ state: 'COMPLETED', disputes: 0, warnings: [] },
      verification: { coverage: { compared: 4 }, unverifiedParts: unverified }
    })
    expect(readdirSync(join(dir, 'out')).filter(name => name.endsWith('.state'))).toHaveLength(4)
    await nightshift('job', 'get', job.id, ...data, '--out', join(dir, 'got'))
    const verify = ['receipt', 'verify', join(dir, 'got/receipt.json'), '--outputs', join(dir, 'got/outputs')]
    const verified = await nightshift(...verify, '--rerun', '1', ...named, '--output', 'json')
    expect(JSON.parse(verified.stdout), verified.stderr).toMatchObject({ ok: true, unverified })
  })

  it('fails if a glob matches nothing', async () => {
    const { ran, job } = await run({}, '--check', '*.answer', '--check', '*.anwser')
    expect([ran.code, job.state, job.error?.code]).toEqual([3, 'FAILED', 'NS_E_CONFIG'])
  })

  it('does not count chunks as compared that a rule makes equal', async () => {
    const { job } = await run({}, '--check', '*.state', '--compare-through', '*.state=head -n 1 {}')
    expect(job.verification).toMatchObject({ blindChunks: 4, coverage: { compared: 0, unverified: 4 } })
    expect(job.warnings).toEqual([expect.stringContaining('*.state')])
  })

  it('names what a command leaves out of all files, not of the first few', async () => {
    const { job } = await run({}, '--compare-through', '*.state=head -n 1 {}')
    expect(job.verification).toMatchObject({
      coverage: { compared: 4 },
      unverifiedParts: [expect.stringMatching(/^\*\.state: /)]
    })
  })
})

describe('"app test"', () => {
  async function tested(script: string, more = {}) {
    const dir = await app(`cd "$TASK_RESULTS_DIR"\n${script}`, { platform: 'host', ...more })
    const { code, stdout } = await nightshift('app', 'test', dir, '--repeat', '2', '--output', 'json')
    return { code, ...(JSON.parse(stdout) as { proposal?: { compare: object } }) }
  }

  it('compares only the checked files, each of whose globs must match', async () => {
    expect((await tested(SCRIPT, { check: ['*.answer'] })).code).toBe(0)
    expect((await tested(SCRIPT, { check: ['*.state'] })).code).toBe(4)
    expect((await tested(SCRIPT, { check: ['*.answer', 'none'] })).code).toBe(4)
  })

  it('proposes a line filter for one file, and no tolerance', async () => {
    const script = 'printf "created,%s\\nversion,1\\n" "$(date +%T)" >meta.csv; echo 2026-01-01T10:00:00,5 >series.csv'
    expect((await tested(script)).proposal?.compare).toEqual({
      '*': { tolerance: 0 },
      'meta.csv': { through: expect.any(String) as string }
    })
  })

  it('sees the rows of a database in WAL mode, also under the rule of release 0.6', async () => {
    const database = (value: string): string =>
      `sqlite3 a.db "pragma journal_mode=wal; create table t as select ${value}; pragma user_version=$(date +%s)"`
    const compare = { '*.db': { through: 'sqlite3 -readonly {} .dump' } }
    const manifest = { determinism: 'fuzzy', compare, platform_config: { programs: ['sqlite3'] } }
    expect((await tested(database('random()'), manifest)).code).toBe(4)
    expect((await tested(database('7'), manifest)).code).toBe(0)
  })
})
