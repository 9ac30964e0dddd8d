// With default settings a job gives the right result or refuses, and it destroys nothing.
import { mkdir, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { RunRequest } from '../../../src/index.ts'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { JobView } from '../../../src/model/job-view.ts'
import type { ResultEvent } from '../../../src/model/open-job.ts'
import { CommandFolder, type Ended } from '../../support/command.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { pushPython } from '../../support/push.ts'

const COPY = `import os, sys
text = open(os.environ["TASK_DIR"] + "/data.bin").read()
if text == "fail":
    for step in range(6000): print(f"step {step} loss 0.693147", end="\\r", file=sys.stderr)
    raise ValueError("the real cause")
open(os.environ["TASK_RESULTS_DIR"] + "/out.txt", "w").write(text)
`

let network: LocalNetwork
let folder: CommandFolder
beforeAll(async () => {
  // every consumed result exceeds this quota
  network = await localNetwork(1, '1000', undefined, { keepResultsGiB: 1 / 2 ** 30 })
  folder = await CommandFolder.make()
  await succeed('app new copy', [])
  await rm(at('copy/template.json'))
  await put({ 'copy/app/main.py': COPY })
})
afterAll(async () => {
  await network.close()
  await folder.remove()
})

const at = (path: string): string => join(folder.dir, path)
const read = async (path: string): Promise<string> => await readFile(at(path), 'utf8')
const onNetwork = (): string[] => ['--data', join(network.dir, 'coordinator')]
const cli = async (line: string, more = onNetwork()): Promise<Ended> => await folder.run([...line.split(' '), ...more])
const RUN = 'job run --replicas 1 --retries 0'

async function succeed(line: string, more = onNetwork()): Promise<string> {
  const { code, stdout, stderr } = await cli(line, more)
  expect(code, stderr).toBe(0)
  return stdout.trim()
}

async function expectRefusal(line: string, code: string, option: string, more = onNetwork()): Promise<void> {
  const ended = await cli(line, more)
  expect(ended.stderr).toContain(code)
  expect(ended.stderr).toContain(option)
  expect(ended.code).not.toBe(0)
}

async function put(files: Readonly<Record<string, string | Uint8Array>>): Promise<void> {
  for (const [path, content] of Object.entries(files)) {
    await mkdir(dirname(at(path)), { recursive: true })
    await writeFile(at(path), content)
  }
}

const statusOf = async (id: string): Promise<JobView> =>
  JSON.parse(await succeed(`job describe ${id} --output json`)) as JobView
const jobCount = async (): Promise<number> => (await succeed('job list')).split('\n').length
const eventsIn = (lines: string): (ResultEvent & { out?: string })[] =>
  lines === '' ? [] : lines.split('\n').map(line => JSON.parse(line) as ResultEvent)

describe('an output directory', () => {
  it("keeps January's results when February's job names it", async () => {
    await put({ 'jan/a.in': 'JAN', 'feb/b.in': 'FEB' })
    const run = (month: string): string => `${RUN} --app copy --input ${month} --name-by-input --out results`
    await succeed(run('jan'))
    const jobs = await jobCount()
    await expectRefusal(run('feb'), 'NS_E_OUTPUT_UNWRITABLE', '--overwrite')
    await expectRefusal('engine test bytes --input feb --out results', 'NS_E_OUTPUT_UNWRITABLE', '--overwrite', [])
    expect([await jobCount(), await read('results/a.txt')]).toEqual([jobs, 'JAN'])
    await succeed(`${run('feb')} --overwrite`)
    expect((await readdir(at('results'))).sort()).toEqual(['.nightshift-result.json', 'b.txt'])
  })

  it("keeps the user's file, and takes its own job's output again", async () => {
    await put({ 'one.in': 'ONE', 'mine/out.txt': 'MINE' })
    const id = await succeed(`${RUN} --app copy --input one.in --id-only`)
    await expectRefusal(`job wait ${id} --out mine`, 'NS_E_OUTPUT_UNWRITABLE', '--overwrite')
    expect(await read('mine/out.txt')).toBe('MINE')
    for (const _ of ['first', 'again']) await succeed(`job wait ${id} --out own`)
    expect(await read('own/out.txt')).toBe('ONE')
  })
})

describe('an open job', () => {
  it('keys a symlink by its own name, and names the output after the keys', async () => {
    await put({ 'store/9f3a': 'north', 'store/77c1': 'south' })
    const links = { 'oslo.json': '9f3a', 'bern.json': '9f3a', 'rome.json': '77c1' }
    for (const [name, target] of Object.entries(links)) await symlink(`store/${target}`, at(name))
    const id = await succeed(`${RUN} --open --app copy --id-only`)
    await succeed(`job add ${id} ${Object.keys(links).join(' ')}`)
    await succeed(`job close ${id}`)
    await succeed(`job wait ${id} --out keyed`)
    const texts = await Promise.all(Object.keys(links).map(async key => await read(`keyed/${key}/out.txt`)))
    expect(texts).toEqual(['north', 'north', 'south'])
  })

  it('consumes only what its reader has, and then has no output', async () => {
    await put({ 'fed/a': 'A', 'fed/b': 'B', 'fed/c': 'C' })
    const id = await succeed(`${RUN} --open --app copy --id-only`)
    await succeed(`job add ${id} fed`)
    await expect.poll(async () => (await statusOf(id)).chunks.done).toBe(3)
    // only a paid result leaves
    await succeed(`job abort ${id}`)
    await succeed(`job retry ${id} --detach`)
    await expectRefusal(`job results ${id} --consume`, 'NS_E_USAGE', '--out')
    const [first, ...rest] = eventsIn(await succeed(`job results ${id} --new`))
    await succeed(`job consume ${id} ${first?.cursor}`)
    expect(eventsIn(await succeed(`job results ${id} --new`))).toEqual(rest)

    const lines = await succeed(`job results ${id} --consume --out saved`)
    await expect.poll(async () => (await statusOf(id)).open?.released).toBe(3)
    expect(eventsIn(lines)).toMatchObject(rest)
    expect(await read(`saved/${id}.ndjson`)).toBe(`${lines}\n`)
    for (const { key, out } of eventsIn(lines)) expect(await read(`${out}/out.txt`)).toBe(key?.toUpperCase())
    await succeed(`job close ${id}`)
    await expectRefusal(`job wait ${id} --out all`, 'NS_E_BLOB_MISSING', '--partial')
  })
})

it("shows a failed task's error after any amount of progress output", async () => {
  await put({ 'fail.in': 'fail' })
  const id = await succeed(`${RUN} --app copy --input fail.in --id-only`)
  expect((await cli(`job wait ${id}`)).stderr).toContain('ValueError: the real cause')
  expect((await cli(`job logs ${id}`)).stderr).toMatch(
    /step 0 .*output left out.*step 5999 .*ValueError: the real cause/s
  )
})

describe('a job that would give a wrong or partial result', () => {
  const run = async (request: RunRequest): Promise<Record<string, string>> => {
    const client = await findCoordinator(join(network.dir, 'coordinator'))
    const job = await client.run({ ...request, config: { replicas: 1 } })
    const files = await job.results()
    return Object.fromEntries(await Promise.all(files.map(async file => [file.name, await file.text()] as const)))
  }

  it("does not apply the sample's template to another script, nor let sum drop a file", async () => {
    await succeed('app new mean', [])
    await succeed(`${RUN} --app mean --input numbers.txt --out counted`)
    expect(JSON.parse(await read('counted/total.json'))).toMatchObject({ lines: 1000 })
    const script = COPY.replace('out.txt', 'a.csv')
    await put({ 'mean/app/main.py': `${script}open(os.environ["TASK_RESULTS_DIR"] + "/a.json", "w").write("2")` })
    const jobs = await jobCount()
    await expectRefusal(`${RUN} --app mean --input numbers.txt`, 'NS_E_TEMPLATE_INVALID', '--assembler')
    const request = { app: at('mean'), input: at('numbers.txt') }
    await expect(run(request)).rejects.toMatchObject({ code: 'NS_E_TEMPLATE_INVALID' })
    expect(await jobCount()).toBe(jobs)

    const summed = { ...request, partitioner: 'passthrough', assembler: 'sum' }
    await expect(run(summed)).rejects.toMatchObject({ remedy: expect.stringContaining('"extension"') })
    expect(await run({ ...summed, params: { assembler: { extension: '.json' } } })).toEqual({ 'total.json': '2\n' })
  })

  it('asks whether a first row of numbers is a header', async () => {
    const table = '1,10\n2,20\n3,30\n4,40\n5,50\n'
    await put({ 'table.csv': table })
    const line = `${RUN} --app copy --input table.csv --partitioner rows --param partitioner.count=3 --assembler`
    await expectRefusal(`${line} concat`, 'NS_E_INPUT_UNREADABLE', '"header"')
    await succeed(`${line} concat --param partitioner.header=false --out data-rows`)
    await succeed(`${line} csv --param partitioner.header=true --out named-rows`)
    expect([await read('data-rows/result.txt'), await read('named-rows/result.txt')]).toEqual([table, table])
  })

  it('asks what to do with hidden input', async () => {
    await put({ 'zarr/.zarray': 'shape', 'zarr/0': 'values' })
    await expectRefusal(`${RUN} --app copy --input zarr`, 'NS_E_USAGE', '--no-hidden')
    await succeed(`${RUN} --app copy --input zarr --no-hidden --out visible`)
    expect(await read('visible/out.txt')).toBe('values')
    const request = { app: at('copy'), input: at('zarr') }
    await expect(run(request)).rejects.toMatchObject({ code: 'NS_E_USAGE' })
    expect(await run({ ...request, hidden: true })).toEqual({ 'out_0.txt': 'shape', 'out_1.txt': 'values' })
  })

  it('needs the consent of the manifest for numpy in WebAssembly', async () => {
    const files = { 'python-packages/numpy/__init__.py': '' }
    const request = { input: Buffer.from('1') }
    const refused = await pushPython(network.api, 'app', COPY, { files })
    await expect(run({ ...request, app: refused })).rejects.toMatchObject({ code: 'NS_E_PACKAGES' })
    const allowed = await pushPython(network.api, 'app', COPY, { files, config: { allow_int32: true } })
    expect(await run({ ...request, app: allowed })).toEqual({ 'out.txt': '1' })
    await succeed('app new arrays', [])
    await put({ 'arrays/app/python-packages/numpy/__init__.py': '' })
    await expectRefusal('app test arrays', 'NS_E_PACKAGES', '--requirements', [])
    await expectRefusal(`${RUN} --app arrays --input numbers.txt`, 'NS_E_PACKAGES', 'allow_int32')
  })
})
