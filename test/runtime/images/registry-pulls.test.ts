import { chmod } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { imageFor } from '../../../src/model/machine.ts'
import { findDockerLogin } from '../../../src/runtime/images/docker-login.ts'
import { ImageLibrary, type LocalImage } from '../../../src/runtime/images/library.ts'
import { archiveOf, makeImage, tar } from '../../containers/support/image.ts'
import { type Login, NO_REGISTRY, Registry } from '../../containers/support/registry.ts'
import { Bench } from '../../coordinator/support.ts'
import { folder } from '../../support/folder.ts'

const { signal } = new AbortController()
const auth = btoa('ada:se:cret')
const imageOf = async (content: string, architecture = 'amd64') =>
  makeImage([await tar([{ name: 'a', content }])], { architecture })

async function setUp(login?: Login, local?: () => Promise<LocalImage>) {
  const [bench, registry] = [await Bench.open(), await Registry.start(await folder(), login)]
  onTestFinished(async () => {
    await registry.stop()
    await bench.close()
  })
  const { blobs, store } = bench.io
  const library = new ImageLibrary({
    blobs,
    store,
    local,
    architecture: 'amd64',
    maxBytes: 1e6,
    quotaBytes: 1e9,
    needed: () => new Set(),
    now: Date.now,
    log: () => undefined
  })
  return { registry, library, name: `${registry.host}/box:1` }
}

async function configureDocker(config: object): Promise<void> {
  const dir = await folder({
    'config.json': JSON.stringify(config),
    'docker-credential-test': `#!/bin/sh\ngrep -q 127.0.0.1 && echo '{"Username": "ada", "Secret": "se:cret"}'`
  })
  await chmod(join(dir, 'docker-credential-test'), 0o755)
  Object.assign(process.env, { DOCKER_CONFIG: dir, PATH: `${dir}:${process.env['PATH']}` })
}

it("finds Docker Hub's login, and gives it to no other registry", async () => {
  await configureDocker({ auths: { 'https://index.docker.io/v1/': { auth } } })
  expect(await findDockerLogin('docker.io')?.()).toEqual({ username: 'ada', token: 'se:cret' })
  expect(findDockerLogin('docker.io.example.org')).toBeUndefined()
})

describe.skipIf(NO_REGISTRY)('a pull', () => {
  it('takes the lowest CPU level, and only the variants that are asked for', async () => {
    const { registry, library, name } = await setUp()
    const [amd64, arm64] = [await imageOf('plain'), await imageOf('arm', 'arm64')]
    await registry.pushIndex({ 'amd64/v4': await imageOf('v4'), amd64, 'arm64/v8': arm64 }, 'box', '1')
    const alone = await library.ensure(name, { signal })
    expect(alone.config).toEqual(amd64.image.config)
    const both = await library.ensure(name, { signal, architectures: ['amd64', 'arm64'] })
    expect(imageFor(both, 'arm64').layers).toEqual(arm64.image.layers)
    expect(imageFor(both, 'amd64')).toEqual(alone)
    expect(await library.ensure(name, { signal })).toEqual(alone)
  })

  it('fetches a manifest again only when its tag has moved', async () => {
    const { registry, library, name } = await setUp()
    for (const image of [await imageOf('old'), await imageOf('new')]) {
      await registry.push(image, 'box', '1')
      for (let i = 0; i < 3; i++) expect((await library.ensure(name, { signal })).config).toEqual(image.image.config)
    }
    await vi.waitFor(() => expect(registry.log.match(/"HEAD \S+manifests/g)).toHaveLength(5))
    expect(registry.log.match(/"GET \S+manifests/g)).toHaveLength(2)
  })

  it.each([
    ['a stored login', (host: string) => ({ auths: { [host]: { auth } } })],
    ['a credential store', (host: string) => ({ auths: { [host]: {} }, credsStore: 'test' })],
    ['a store without a list of registries', () => ({ credsStore: 'test' })],
    ['a credential helper', (host: string) => ({ credHelpers: { [host]: 'test' }, credsStore: 'absent' })]
  ])('uses %s of Docker for the owner only, also once the image is cached', async (_, configOf) => {
    const { registry, library, name } = await setUp({ user: 'ada', password: 'se:cret' })
    await registry.push(await imageOf('private'), 'box', '1')
    await configureDocker(configOf(registry.host))
    expect(await library.ensure(name, { signal, isForOwner: true })).not.toHaveProperty('registry')
    for (const isForGuest of [true, false])
      await expect(library.ensure(name, { signal, isForGuest })).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  })

  it('is repeated with the login if anonymous pulls are rate limited', async () => {
    const { registry, library, name } = await setUp({ user: 'ada', password: 'se:cret' })
    const image = await imageOf('limited')
    await registry.push(image, 'box', '1')
    await configureDocker({ auths: { [registry.host]: { auth } } })
    // like Docker Hub, which counts no HEAD request
    const { fetch } = globalThis
    let anonymous = 0
    vi.stubGlobal('fetch', async (...args: Parameters<typeof fetch>) =>
      ++anonymous <= 2 ? new Response(null, { status: anonymous === 1 ? 200 : 429 }) : await fetch(...args)
    )
    onTestFinished(() => void vi.unstubAllGlobals())
    expect((await library.ensure(name, { signal, isForOwner: true })).config).toEqual(image.image.config)
  })

  it('reports a missing image, not a store that has no login for it', async () => {
    const { library, name } = await setUp()
    await configureDocker({ credsStore: 'absent' })
    await expect(library.ensure(name, { signal, isForOwner: true })).rejects.toThrow(/has no box/)
  })

  it.each([true, false])("prefers an image of Docker's containerd store that was rebuilt: %s", async isRebuilt => {
    const [pushed, built] = [await imageOf('pushed'), await imageOf('rebuilt')]
    const digests: string[] = []
    const save = async () => Readable.from([await archiveOf(built, 'box:1')])
    const { registry, library, name } = await setUp(undefined, () =>
      Promise.resolve({ id: 'manifest', pulled: true, digests, save })
    )
    const digest = await registry.push(pushed, 'box', '1')
    digests.push(isRebuilt ? `sha256:${'1'.repeat(64)}` : digest)
    expect((await library.ensure(name, { signal })).config).toEqual((isRebuilt ? built : pushed).image.config)
  })

  it('leaves a public image public despite a login', async () => {
    const { registry, library, name } = await setUp()
    await registry.push(await imageOf('public'), 'box', '1')
    await configureDocker({ auths: { [registry.host]: { auth } } })
    expect(await library.ensure(name, { signal, isForOwner: true })).toMatchObject({ registry: true })
  })
})
