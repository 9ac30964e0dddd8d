import { expect, it, vi } from 'vitest'
import type { Nightshift } from '../../../src/api/client/nightshift.ts'
import { Collector } from '../../../src/cli/map/collector.ts'
import { MapJobs } from '../../../src/cli/map/jobs.ts'
import { OutputFiles } from '../../../src/cli/map/output-files.ts'
import { Printer } from '../../../src/cli/map/printing.ts'
import { CommandRecord, PlacedFiles, type RecordedJob } from '../../../src/cli/map/record.ts'
import { resultHash } from '../../../src/model/files.ts'
import { folder } from '../../support/folder.ts'

it('a coordinator elsewhere does not pass for that of this machine, where a job was begun', async () => {
  const dir = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  const record = await CommandRecord.open(dir, 'test')
  record.jobStarted({ job: 'j-1', token: 'token', chunks: [['key']] })
  const seen: RecordedJob[] = []
  const collector = {
    taken: new Set(['key']),
    take: async (_: unknown, job: RecordedJob) => {
      seen.push(job)
    }
  }
  const view = { id: 'j-1', state: 'COMPLETED', chunks: { active: 0, done: 1 } }
  const files = [{ path: '0/Makefile', size: 1, sha256: 'a' }]
  const attempts = [{ result: resultHash({ exitCode: 0, files }) }]
  const elsewhere = {
    jobs: { get: async () => view, outputs: async () => files, chunk: async () => ({ attempts }) },
    events: async function* () {
      yield view
    },
    lines: async function* () {}
  }
  const jobs = new MapJobs(
    new Map([['key', { command: { seq: 1, words: ['true'], files: [] }, args: { seq: 1, values: [] } }]]),
    { collector: collector as unknown as Collector, record },
    { byOthers: true, onChange: () => undefined } as unknown as ConstructorParameters<typeof MapJobs>[2],
    { connect: async () => elsewhere as unknown as Nightshift, signal: new AbortController().signal }
  )
  await jobs.run()
  expect(seen).toMatchObject([{ job: 'j-1', byOthers: true }])
  vi.unstubAllEnvs()
})

it('results without end are not kept', async () => {
  const dir = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  const record = await CommandRecord.open(dir, 'test')
  vi.unstubAllEnvs()
  record.jobStarted({ job: 'j-1', token: 'token', chunks: [['key']], byOthers: true })
  const view = { id: 'j-1', state: 'COMPLETED', chunks: { active: 0, done: 1 } }
  const more = Array.from({ length: 1_000_000 }, () => 0)
  const client = {
    jobs: { get: async () => view, outputs: async () => [], chunk: async () => ({ attempts: [] }) },
    events: async function* () {
      yield view
    },
    lines: async function* () {
      for (let size = 0; size < 100; size++) yield { chunk: 0, files: [{ path: '0/a', size, sha256: 'aa' }], more }
    }
  }
  const collector = { taken: new Set(), take: async () => {}, revoke: async () => {} } as unknown as Collector
  const following = { connect: async () => client as unknown as Nightshift, signal: new AbortController().signal }
  const options = { onChange: () => undefined } as unknown as ConstructorParameters<typeof MapJobs>[2]
  const jobs = new MapJobs(new Map(), { collector, record }, options, following)
  await expect(jobs.run()).rejects.toMatchObject({ code: 'NS_E_TOO_LARGE' })
})

// the hashes of the files: as they came while the job ran, in its output, and as they count in the end
it.each([
  ['fails when its result was revoked after it was taken', 'aa', 'bb', 'bb', 255],
  ['fails when its result was revoked, and no other came', 'aa', undefined, undefined, 255],
  ['stands when only another chunk wrote into its folder', 'aa', 'bb', 'aa', 0],
  ['is taken from the output of its job', undefined, 'aa', 'aa', 0],
  ['is not taken from there when another chunk wrote into its folder', undefined, 'bb', 'aa', undefined],
  ['is not taken from there when another chunk made its folder', undefined, 'bb', undefined, undefined]
])('a command %s', async (_, first, last, counts, exitCode) => {
  const dir = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  const record = await CommandRecord.open(dir, 'test')
  record.jobStarted({ job: 'j-1', token: 'token', chunks: [['key']] })
  const commands = new Map([['key', { command: { seq: 1, words: ['true'], files: [] }, args: { seq: 1, values: [] } }]])
  const printer = new Printer([1], { tag: false, isQuiet: true, isLive: false, beforeWrite: () => undefined })
  const outputs = new OutputFiles(dir, await PlacedFiles.open(dir), { mayReplace: false })
  const collector = new Collector(
    commands,
    { record, outputs, printer },
    { onEnded: () => undefined, namedBy: () => [] }
  )
  const notes = (sha256: string) =>
    ['out', 'err', 'ends'].map(name => ({ path: `0/.nightshift/${name}`, size: 0, sha256 }))
  const view = { id: 'j-1', state: 'COMPLETED', chunks: { active: 0, done: 1 } }
  const result = counts === undefined ? undefined : resultHash({ exitCode: 0, files: notes(counts) })
  const client = {
    jobs: {
      get: async () => view,
      outputs: async () => (last === undefined ? [] : notes(last)),
      // a liar that has itself banned in time is only recalled
      chunk: async () => ({ attempts: [{ state: 'RECALLED', result }] })
    },
    events: async function* () {
      yield view
    },
    lines: async function* () {
      if (first !== undefined) yield { chunk: 0, files: notes(first) }
    },
    download: async function* ({ path }: { readonly path: string }) {
      if (path.endsWith('ends')) yield Buffer.from('1 0 1 0 5\n')
    }
  }
  const following = { connect: async () => client as unknown as Nightshift, signal: new AbortController().signal }
  const options = { byOthers: true, onChange: () => undefined } as unknown as ConstructorParameters<typeof MapJobs>[2]
  // without commands of its own it only goes on with the open job, and starts none for what is left
  await new MapJobs(new Map(), { collector, record }, options, following).run()
  await printer.done()
  expect(record.exitCodeOf('key')).toBe(exitCode)
  expect([collector.succeeded, collector.failedCount]).toEqual([Number(exitCode === 0), Number(exitCode === 255)])
  vi.unstubAllEnvs()
})

it.each([
  ['private', 1],
  ['verified', 0],
  ['open', 0]
])('lines come live only where no stranger writes them: trust %s, %i', async (trust, shown) => {
  const dir = await folder()
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  const record = await CommandRecord.open(dir, 'test')
  record.jobStarted({ job: 'j-1', token: 'token', chunks: [['key']] })
  const collector = { taken: new Set(['key']), takeLog: vi.fn() }
  const verification = { trust, checks: { revoked: 0 } }
  const view = { id: 'j-1', state: 'COMPLETED', chunks: { active: 0, done: 1 }, verification }
  const client = {
    jobs: { get: async () => view, outputs: async () => [] },
    events: async function* () {
      yield view
    },
    lines: async function* (path: string) {
      if (path.includes('/logs')) yield { chunk: 0, epoch: 1, stream: 'stdout', text: 'made up\n' }
    }
  }
  await new MapJobs(
    new Map([['key', { command: { seq: 1, words: ['true'], files: [] }, args: { seq: 1, values: [] } }]]),
    { collector: collector as unknown as Collector, record },
    { isLive: true, onChange: () => undefined } as unknown as ConstructorParameters<typeof MapJobs>[2],
    { connect: async () => client as unknown as Nightshift, signal: new AbortController().signal }
  ).run()
  expect(collector.takeLog).toHaveBeenCalledTimes(shown)
  vi.unstubAllEnvs()
})
