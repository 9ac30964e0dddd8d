import { mkdtemp, rename, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'
import { withFilesStored } from '../../src/api/routes/blocks.ts'
import { readBlock } from '../../src/data/blocks/block-directory.ts'
import { startCoordinator } from '../../src/node/coordinator-node.ts'
import { startWorker } from '../../src/node/worker-node.ts'
import { OWNER } from '../../src/service/users.ts'
import { createLogger } from '../../src/util/logger.ts'
import { PACKAGE_ROOT } from '../../src/util/program-files.ts'

let dataDir: string
let sha256: string

const options = () =>
  ({ dataDir, listen: [], peers: [], mdns: false, profile: 'local', log: createLogger('silent') }) as const
const coordinator = async () => await startCoordinator({ ...options(), trusted: [] })

beforeEach(async () => {
  dataDir = await mkdtemp(join(tmpdir(), 'nightshift-wrong-data-'))
  const node = await coordinator()
  try {
    const { content, blocks } = node.service.coordinator
    const folder = await readBlock(join(PACKAGE_ROOT, 'examples', 'mandelbrot-tile'))
    const block = await withFilesStored(content, node.service.people.user(OWNER), folder)
    await blocks.push({ ...block, register: true })
    sha256 = block.files[0]?.sha256 ?? ''
  } finally {
    await node.close()
  }
})
afterEach(async () => await rm(dataDir, { recursive: true, force: true }))

async function hasItsContent(): Promise<boolean> {
  const node = await coordinator()
  return (await node.service.coordinator.content.size(sha256).finally(node.close)) !== undefined
}

it("refuses to start a worker in a coordinator's data directory", async () => {
  const started = startWorker({ ...options(), allowProcessIsolation: true })
  await expect(started.then(async node => await node.close({ drain: false }))).rejects.toThrow(
    "is a coordinator's data directory"
  )
  expect(await hasItsContent()).toBe(true)
})

it('repeatedly refuses to start a coordinator with content but no database', async () => {
  const names = ['state', 'mirror'].map(name => join(dataDir, name))
  for (const name of names) await rename(name, `${name}-away`)
  for (let tries = 0; tries < 2; tries++)
    await expect(coordinator().then(async node => await node.close())).rejects.toThrow('no coordinator database')
  for (const name of names) {
    await rm(name, { recursive: true })
    await rename(`${name}-away`, name)
  }
  expect(await hasItsContent()).toBe(true)
})
