import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { afterAll, afterEach, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { findCoordinator } from '../../../src/sdk/client/connect.ts'
import type { Nightshift } from '../../../src/sdk/client/nightshift.ts'
import type { JobOptions } from '../../../src/sdk/jobs/options.ts'
import { prepareJob, uploadJob } from '../../../src/sdk/jobs/prepare-job.ts'
import { runCommand } from '../../../src/cli/program.ts'
import { RegistryClient } from '../../../src/runtime/images/registry.ts'
import { archiveOf, makeImage, tar } from '../../containers/support/image.ts'
import { folder } from '../../support/folder.ts'
import { captureStream, type } from '../../support/heard.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { TERMINAL } from '../../../src/cli/terminal.ts'

const REFUSED = { code: 'NS_E_ISOLATION' }
const IMAGE = makeImage([await tar([{ name: '.env', content: 'secret' }])])

let network: LocalNetwork
let client: Nightshift
let output = ''

beforeAll(async () => {
  network = await localNetwork(0)
  client = await findCoordinator(join(network.dir, 'coordinator'))
  for (const name of ['localhost/backend:1', 'team/backend:1', 'python:ours'])
    await client.putStream(`/v1/dev/images?name=${name}`, Readable.from([await archiveOf(IMAGE, name)]))
})
afterAll(async () => await network.close())
beforeEach(async () => {
  vi.stubEnv('NIGHTSHIFT_CONFIG', await folder())
  vi.stubEnv('NIGHTSHIFT_TRUSTED_FOLDERS', '')
  output = ''
  captureStream('stdout', text => (output += text))
  captureStream('stderr', text => (output += text))
})
afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
})

const app = (manifest: object) => ({ 'manifest.json': { name: 'xy', version: '1.0', ...manifest }, 'app/main.sh': '' })
const HOST_PARTITIONER_APP = {
  ...app({ platform: 'host' }),
  'template.json': { id: 'xy', app: 'xy', partitioner: './cut' },
  'cut/manifest.json': { name: 'cut', version: '1.0', type: 'partitioner', platform: 'host' },
  'cut/app/main.sh': ''
}

async function send(options: JobOptions, typed: string): Promise<void> {
  type(typed)
  await uploadJob(TERMINAL, client, await prepareJob(TERMINAL, options), new AbortController().signal)
}

async function push(dir: string): Promise<number> {
  type('n\n')
  return await runCommand(['node', 'nightshift', 'app', 'push', dir, '--data', join(network.dir, 'coordinator')])
}

it('requires approval for a host partitioner, which could leak local files to workers', async () => {
  const dir = await folder(HOST_PARTITIONER_APP)
  await expect(send({ app: dir }, 'n\n')).rejects.toMatchObject(REFUSED)
  expect(output).toContain('could send their files to any worker')
  // A later job could reference it by hash.
  await expect(send({ app: dir, trust: 'private' }, 'n\n')).rejects.toMatchObject(REFUSED)
  expect(await push(dir)).toBe(1)
  await send({ app: dir, partitioner: 'lines' }, 'n\n')
  await send({ app: dir }, 'y\n')
})

it.each([
  { container: 'team/backend:1' },
  { container: 'localhost/backend:1', private_image: true },
  { container: 'localhost/backend:1', allow_wasm: true },
  // The image may be built just afterwards, for an engine or its parent app.
  { container: 'localhost/later:1', private_image: true }
])('requires approval to send workers the private image %j', async config => {
  const dir = await folder(app({ platform: 'docker', platform_config: config }))
  await expect(send({ app: dir }, 'n\n')).rejects.toMatchObject(REFUSED)
  expect(output).toContain(`${config.container}, which is not public`)
  expect(await push(dir)).toBe(1)
  await send({ app: dir }, 'y\n')
})

it('requires approval for a private image named like an official Python image', async () => {
  const manifest = { platform: 'docker', entrypoint: 'main.py', platform_config: { container: 'python:ours' } }
  await expect(send({ app: await folder({ ...app(manifest), 'app/main.py': '' }) }, 'n\n')).rejects.toMatchObject(
    REFUSED
  )
})

/** Starts an anonymous local registry that records manifest requests. */
async function openRegistry() {
  const { config, layers } = IMAGE.image
  const part = ({ sha256, size }: typeof config): object => ({ digest: `sha256:${sha256}`, size })
  const manifest = JSON.stringify({ config: part(config), layers: layers.map(part) })
  const asked: string[] = []
  const registry = createServer(({ url = '' }, response) => {
    if (url.includes('/manifests/')) asked.push(url)
    if (url.includes('missing')) response.writeHead(404).end()
    else response.end(IMAGE.parts.get(url.split(':').at(-1) ?? '') ?? manifest)
  }).listen(0, '127.0.0.1')
  await once(registry, 'listening')
  onTestFinished(() => void registry.close())
  return { host: `127.0.0.1:${(registry.address() as AddressInfo).port}`, asked }
}

it('requires approval for an image from a registry at a private address', async () => {
  const { host } = await openRegistry()
  const dir = await folder(app({ platform: 'docker', platform_config: { container: `${host}/backend:1` } }))
  await expect(send({ app: dir }, 'n\n')).rejects.toMatchObject(REFUSED)
  expect(output).toContain('backend:1, which is not public')
  expect(await push(dir)).toBe(1)
  await send({ app: dir }, 'y\n')
})

it('neither prompts nor fetches twice for a public or missing image', async () => {
  const { host, asked } = await openRegistry()
  // as if it were on the internet
  vi.spyOn(RegistryClient.prototype, 'isPrivateHost').mockResolvedValue(false)
  for (const config of [{ container: `${host}/public:1` }, { container: `${host}/missing:1`, private_image: true }])
    await send({ app: await folder(app({ platform: 'docker', platform_config: config })) }, 'n\n')
  const pushed = await folder(app({ platform: 'docker', platform_config: { container: `${host}/pushed:1` } }))
  expect(await push(pushed)).toBe(0)
  expect(asked).toEqual(['/v2/public/manifests/1'])
})

it('does not prompt if the coordinator has no untrusted workers', async () => {
  vi.spyOn(client, 'get').mockResolvedValue({ isPrivate: true })
  await send({ app: await folder(HOST_PARTITIONER_APP) }, 'n\n')
})

it("does not trust a remote coordinator's claim to be private", async () => {
  vi.spyOn(client, 'get').mockResolvedValue({ isPrivate: true })
  vi.spyOn(client, 'isElsewhere', 'get').mockReturnValue(true)
  await expect(send({ app: await folder(HOST_PARTITIONER_APP) }, 'n\n')).rejects.toMatchObject(REFUSED)
})

it("image import requires --name and ignores the archive's tag", async () => {
  const file = join(await folder(), 'tools.tar')
  await writeFile(file, await archiveOf(IMAGE, 'python:3.13'))
  const imported = async (...options: readonly string[]): Promise<number> =>
    await runCommand(['', '', 'image', 'import', file, '--data', join(network.dir, 'coordinator'), ...options])
  expect(await imported()).toBe(2)
  expect(output).toContain('--name')
  expect(await imported('--name', 'team/tools:1')).toBe(0)
  expect(JSON.stringify(await client.get('/v1/dev/images'))).not.toContain('python:3.13')
})

it('the image upload API requires a name, so an archive cannot replace an image', async () => {
  const archive = Readable.from([await archiveOf(IMAGE, 'team/backend:1')])
  await expect(client.putStream('/v1/dev/images', archive)).rejects.toThrow(/name/)
})
