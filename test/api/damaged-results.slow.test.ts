import { randomBytes } from 'node:crypto'
import { chmod, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { Job, Nightshift } from '../../src/index.ts'
import { findCoordinator } from '../../src/sdk/client/connect.ts'
import { blobDirectory, largeBlobPath } from '../../src/util/paths.ts'
import { folder } from '../support/folder.ts'
import { type LocalNetwork, localNetwork } from '../support/network.ts'

const REVERSE = `import os
data = open(os.environ["TASK_DIR"] + "/data.bin", "rb").read()
open(os.environ["TASK_RESULTS_DIR"] + "/out.bin", "wb").write(data[::-1])
`

let network: LocalNetwork
let owner: Nightshift
let app: string

beforeAll(async () => {
  network = await localNetwork(1)
  owner = await findCoordinator(join(network.dir, 'coordinator'))
  app = await folder({
    'manifest.json': { name: 'reverse', version: '0.1', platform: 'python-wasm' },
    'app/main.py': REVERSE
  })
})
afterAll(async () => await network.close())

async function damagedJob(input: Buffer): Promise<Job> {
  const job = await owner.run({ app, input, config: { replicas: 1 } })
  const [{ sha256 } = { sha256: '' }] = await job.results()
  const stored = largeBlobPath(blobDirectory(join(network.dir, 'coordinator')), sha256)
  await chmod(stored, 0o600)
  await writeFile(stored, 'damaged', { flag: 'r+' })
  return job
}

async function download(url: string): Promise<ArrayBuffer> {
  const response = await fetch(url)
  if (!response.ok) throw new Error(`status ${response.status}`)
  return await response.arrayBuffer()
}

it.each([
  ['link', 100_000],
  ['link', 5_000_000],
  ['archive', 5_000_000]
])('never completes the download of a damaged result through its %s (%i bytes)', async (way, size) => {
  const job = await damagedJob(randomBytes(size))
  const listed = await owner.get<{ archive: string; results: { link: string }[] }>(
    `/v1/computing/jobs/${job.id}/results`
  )
  await expect(download(way === 'link' ? (listed.results[0]?.link ?? '') : listed.archive)).rejects.toThrow(
    /terminated|status 5/
  )
})

it('does not assemble a damaged result, and computes it again for the next job', async () => {
  const input = randomBytes(3_000_000)
  const { id } = await damagedJob(input)
  const request = { app, input, assembler: 'concat', config: { replicas: 1 } }
  const failed = await owner.run({ ...request, reuse: id })
  await expect(failed.wait()).rejects.toMatchObject({ code: 'NS_E_BLOB_CORRUPT' })
  const [file] = await (await owner.run({ ...request, reuse: failed.id })).results()
  expect(file && (await buffer(await file.read())).equals(input.reverse())).toBe(true)
})
