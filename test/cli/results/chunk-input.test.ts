import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import { saveInput } from '../../../src/sdk/results/job-files.ts'
import type { ChunkView } from '../../../src/coordinator/access/chunks.ts'
import { folder } from '../../support/folder.ts'
import { captureStream } from '../../support/heard.ts'
import { localNetwork } from '../../support/network.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

it("backs up user files that collide with a chunk's input files", async () => {
  const network = await localNetwork(0)
  onTestFinished(async () => {
    vi.restoreAllMocks()
    await network.close()
  })
  captureStream('stderr', () => undefined)
  const client = await findCoordinator(join(network.dir, 'coordinator'))
  const input = { ...(await client.upload(Readable.from([Buffer.from('chunk')]))), isHere: true }
  const chunk = { input, environment: {} } as ChunkView
  const out = await folder({ 'data.bin': 'my data', 'params.json': 'my parameters' })
  await saveInput(TERMINAL, client, chunk, out)
  // A repeat creates no further backups.
  await saveInput(TERMINAL, client, chunk, out)
  const texts = (await readdir(out)).sort().map(async name => await readFile(join(out, name), 'utf8'))
  expect(await Promise.all(texts)).toEqual(['chunk', 'my data', '{}\n', 'my parameters'])
})
