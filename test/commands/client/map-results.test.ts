import { execFileSync } from 'node:child_process'
import { hash } from 'node:crypto'
import { chmodSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type { ChunkResult } from '../../../src/model/block.ts'
import { peerVerifier } from '../../../src/protocol/signing.ts'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import { checkReceiptFile } from '../../../src/sdk/receipts/check.ts'
import { folder } from '../../support/folder.ts'
import type { LocalNetwork } from '../../support/network.ts'
import { ownNetwork } from '../../support/own-network.ts'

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

async function mapJob(command: string, values: readonly (string | number)[]) {
  const cwd = await folder()
  await client.map({ cwd, command, values: [...values], tries: 1 })
  const [job] = await client.jobs.list({ limit: 1 })
  const id = job?.id ?? ''
  const route = `/v1/computing/jobs/${id}`
  const listing = async () =>
    await client.get<{ archive: string; results: { name: string; link: string }[] }>(`${route}/results`)
  const receipt = async () => {
    const file = join(await folder(), 'receipt.json')
    writeFileSync(file, await buffer(await client.stream(`${route}/receipt`)))
    return await checkReceiptFile(file, { verify: peerVerifier() })
  }
  return { cwd, id, route, listing, receipt }
}

it('serves the committed files by hash, by link, as an archive and by command', async () => {
  const { cwd, id, route, listing } = await mapJob('mkdir -p d; seq {} >d/{}.txt; echo {} >>all', [3, 100_000])
  const results = await client.job(id).results()
  expect(results.map(({ name }) => name)).toEqual(['1/d/3.txt', '2/all', '2/d/100000.txt'])
  for (const result of results) {
    const content = readFileSync(join(cwd, result.name.slice(2)))
    expect([result.sha256, await result.text()]).toEqual([hash('sha256', content), content.toString()])
    expect((await buffer(await client.download(result, 2))).toString()).toBe(content.subarray(2).toString())
  }
  const { archive, results: links } = await listing()
  expect(await (await fetch(links[1]?.link ?? '')).text()).toBe('3\n100000\n')
  expect(Buffer.from(await (await fetch(archive)).arrayBuffer()).includes('1/d/3.txt')).toBe(true)
  const streamed: Record<number, number> = {}
  for await (const { chunk, files } of client.lines<ChunkResult>(`${route}/chunk-results`))
    streamed[chunk] = files.length
  expect(streamed).toEqual({ 1: 1, 2: 2 })
  expect((await client.jobs.chunk(id, 1)).result).toMatchObject([{ path: '1/d/3.txt' }])
})

const CHANGES: Record<string, (file: string) => void> = {
  removed: file => rmSync(file),
  'edited with its size and time kept': file =>
    execFileSync('sh', [
      '-c',
      'touch -r $0 $0.t; printf x | dd of=$0 conv=notrunc status=none; touch -r $0.t $0',
      file
    ]),
  'replaced by a symlink': file => {
    rmSync(file)
    symlinkSync('/etc/passwd', file)
  }
}

it.each(Object.entries(CHANGES))('never serves a file that was %s', async (_, change) => {
  const { cwd, id, listing, receipt } = await mapJob('seq {} >{}.txt', [4, 100_001, 5])
  for (const name of ['4.txt', '100001.txt']) change(join(cwd, name))
  const outputs = await client.jobs.outputs(id)
  expect(outputs.map(({ changed }) => changed)).toEqual([true, true, undefined])
  const { archive, results } = await listing()
  for (const url of [archive, results[0]?.link ?? '', results[1]?.link ?? '']) {
    const response = await fetch(url)
    expect([response.ok, await response.text()]).toEqual([false, expect.stringContaining('NS_E_BLOB_MISSING')])
  }
  for (const file of outputs.slice(0, 2))
    await expect(client.download(file, 0)).rejects.toMatchObject({ code: 'NS_E_BLOB_MISSING' })
  const { problems, job, recipe } = await receipt()
  expect(problems.named).toEqual([])
  expect(job?.sums.outputs.map(({ path }) => path)).toEqual(['1/4.txt', '3/5.txt'])
  expect(JSON.parse(recipe)).toMatchObject({ commands: { unlisted: 1 } })
})

it('still serves a file whose mode has changed', async () => {
  const { cwd, id } = await mapJob('echo {} >{}', ['mode'])
  chmodSync(join(cwd, 'mode'), 0o600)
  expect(await (await client.job(id).results())[0]?.text()).toBe('mode\n')
})

it('signs an unverified receipt for a job with a failure and an odd file name', async () => {
  const { receipt } = await mapJob(`echo >"$(printf 'a\\n\\351{}')"; exit {}`, [0, 1])
  const { problems, job } = await receipt()
  expect(problems.named).toEqual([])
  expect(job?.statement).toMatchObject({ state: 'FAILED', decided: 1, failed: 1, confidence: { achieved: 0 } })
  expect(job?.sums.outputs.map(({ path }) => path)).toEqual(['1/a%0a%e90', '2/a%0a%e91'])
})
