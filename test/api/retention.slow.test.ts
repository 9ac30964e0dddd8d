import { randomBytes } from 'node:crypto'
import { chmod, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Job, Nightshift } from '../../src/index.ts'
import { connect, findCoordinator } from '../../src/sdk/client/connect.ts'
import { blobDirectory, largeBlobPath } from '../../src/util/paths.ts'
import { nightshift } from '../support/command.ts'
import { folder } from '../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'
import { pushPython } from '../support/push.ts'

const SCRIPT = `import os
text = open(os.environ["TASK_DIR"] + "/data.bin").read()
assert "bad" not in text
open(os.environ["TASK_RESULTS_DIR"] + "/" + text.strip(), "w").write(text)
`
const COPY = `import os, shutil
shutil.copy(os.environ["TASK_DIR"] + "/data.bin", os.environ["TASK_RESULTS_DIR"])
`

let network: LocalNetwork
let owner: Nightshift
let app = ''
beforeAll(async () => {
  network = await localNetwork(1, '1000', undefined, { keepJobsDays: 30 })
  owner = await findCoordinator(join(network.dir, 'coordinator'))
  app = await pushPython(network.api, 'app', SCRIPT)
})
afterAll(async () => await network.close())

async function ended(words: string, client = owner): Promise<Job> {
  const input = Buffer.from(`${words.replaceAll(' ', '\n')}\n`)
  const engines = { partitioner: 'lines', params: { partitioner: { count: 1 } } }
  const job = await client.run({ app, input, ...engines, config: { replicas: 1, retries: 0, parallel: 1 } })
  await network.api.waitFor(job.id, ({ endedAt }) => endedAt !== undefined, 120_000)
  return job
}

/** A top-up takes a turn, so that the coordinator has handled the end of an earlier download. */
async function expires(job: Job): Promise<boolean> {
  await owner.post('/v1/wallet/topup', { amount: '1' })
  return (await job.status()).removedAt !== undefined
}

async function getWithCli(job: Job, ...options: readonly string[]): Promise<void> {
  const data = join(network.dir, 'coordinator')
  await nightshift('job', 'get', job.id, '--out', await folder(), '--data', data, ...options)
}

it('keeps a job until its user has downloaded all of its output', async () => {
  const job = await ended('one two')
  const [first, second] = await job.results()
  await first?.text()
  expect(await expires(job)).toBe(false)
  await second?.text()
  await expect.poll(async () => await expires(job)).toBe(true)
})

it.each(['links', 'archive', 'job get'])('counts a download through %s', async way => {
  const job = await ended(`${way[0]}1 ${way[0]}2`)
  const listing: { results: { link: string }[]; archive: string } = await network.api.call(
    'GET',
    `/v1/computing/jobs/${job.id}/results`
  )
  expect(await expires(job)).toBe(false)
  if (way === 'links') for (const { link } of listing.results) await (await fetch(link)).bytes()
  if (way === 'archive') await (await fetch(listing.archive)).bytes()
  if (way === 'job get') await getWithCli(job)
  await expect.poll(async () => await expires(job)).toBe(true)
})

it('counts a large file that is read from the store, and refuses it once that is damaged', async () => {
  const input = randomBytes(20 * 1024 ** 2)
  const job = await owner.run({ app: await pushPython(network.api, 'app', COPY), input, config: { replicas: 1 } })
  const [{ name, sha256 } = { name: '', sha256: '' }] = await job.results()
  const [data, out] = [join(network.dir, 'coordinator'), await folder()]
  expect(await expires(job)).toBe(false)
  await nightshift('job', 'get', job.id, '--out', out, '--data', data)
  expect(input.equals(await readFile(join(out, 'outputs', name)))).toBe(true)
  await expect.poll(async () => await expires(job)).toBe(true)

  const stored = largeBlobPath(blobDirectory(data), sha256)
  await chmod(stored, 0o600)
  await writeFile(stored, 'damaged', { flag: 'r+' })
  const again = await nightshift('job', 'get', job.id, '--out', await folder(), '--data', data)
  expect(again.stderr).toContain('NS_E_BLOB_CORRUPT')
})

it("does not count an administrator's download of a member's job", async () => {
  await owner.post('/v1/auth/users', { id: 'ada' })
  const { apiKey } = await owner.post<{ apiKey: string }>('/v1/auth/api_key', { name: 'a', userId: 'ada' })
  await owner.post('/v1/wallet/topup', { amount: '100', userId: 'ada' })
  const job = await ended('hers', await connect({ url: network.coordinator.apiUrl, key: apiKey }))
  await getWithCli(job)
  expect(await expires(job)).toBe(false)
})

it('keeps the results of a failed job until they are fetched, and lets one without any expire', async () => {
  expect(await expires(await ended('bad'))).toBe(true)
  const job = await ended('good bad')
  await getWithCli(job)
  expect(await expires(job)).toBe(false)
  await getWithCli(job, '--partial')
  await expect.poll(async () => await expires(job)).toBe(true)
})
