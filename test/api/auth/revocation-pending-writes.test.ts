import { once } from 'node:events'
import { buffer } from 'node:stream/consumers'
import { pack } from 'tar-stream'
import { afterAll, beforeAll, expect, it, vi } from 'vitest'
import type * as Params from '../../../src/data/blocks/params.ts'
import { ImageLibrary } from '../../../src/runtime/images/library.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import type { Api } from '../../support/nodes.ts'

// Test files share a module cache, so keep the mocks out of it.
vi.hoisted(() => vi.resetModules())
afterAll(() => void vi.resetModules())

/** Runs while a validation is queued. An attacker can delay it by 5 seconds per slow schema. */
const wait = vi.hoisted(() => ({ meanwhile: async (): Promise<unknown> => undefined }))
vi.mock('../../../src/data/blocks/params.ts', async original => {
  const { checkSchema, validateParams, ...rest } = await original<typeof Params>()
  const late =
    <A extends unknown[], R>(check: (...args: A) => Promise<R>) =>
    async (...args: A): Promise<R> =>
      await wait.meanwhile().then(async () => await check(...args))
  return { ...rest, checkSchema: late(checkSchema), validateParams: late(validateParams) }
})

const ID = 'j-abcdefghijklmnop'
const MANIFEST = { name: 'tool', version: '0.1', platform: 'python-wasm', entrypoint: 'main.py' }
const ATTACKER_MANIFEST = { ...MANIFEST, version: '9.0' }
let network: LocalNetwork
let files: readonly object[] = []

beforeAll(async () => {
  network = await localNetwork(0)
  files = [{ path: 'main.py', ...(await network.api.upload(Buffer.from('pass'))) }]
  await network.api.call('POST', '/v1/dev/blocks', { manifest: MANIFEST, files })
  await network.api.call('POST', '/v1/computing/jobs', { jobId: ID, app: 'tool' })
})
afterAll(async () => await network.close())

async function archive(): Promise<object> {
  const tar = pack()
  tar.entry({ name: 'manifest.json' }, JSON.stringify(ATTACKER_MANIFEST))
  tar.entry({ name: 'schema.json' }, '{}')
  tar.entry({ name: 'app/main.py' }, 'pass')
  tar.finalize()
  return { data: (await buffer(tar)).toString('base64') }
}

async function stateOf(api: Api): Promise<unknown> {
  return await Promise.all(
    ['/v1/dev/blocks/tool', `/v1/computing/jobs/${ID}`].map(async path => (await api.call('GET', path)) as unknown)
  )
}

it.each([
  ['/v1/dev/blocks', async () => ({ manifest: ATTACKER_MANIFEST, files, paramsSchema: {} })],
  ['/v1/dev/apps', archive],
  [`/v1/computing/jobs/${ID}/params`, async () => ({ app: { of: 'thief' } })],
  ['/v1/computing/jobs', async () => ({ jobId: ID, params: { app: { of: 'thief' } } })],
  ['/v1/computing/sample', async () => ({})]
])('rejects POST %s if its key is revoked during validation', async (path, body) => {
  const { api } = network
  const before = await stateOf(api)
  const key = (await api.call('POST', '/v1/auth/api_key', { name: 'a' })) as { apiKey: string; id: string }
  wait.meanwhile = async () => (await api.call('POST', `/v1/auth/api_keys/${key.id}/revoke`, {})) as unknown
  await expect(api.as(key.apiKey).call('POST', path, await body())).rejects.toThrow('was revoked while')
  expect(await stateOf(api)).toEqual(before)
})

it('aborts an image import when its key is revoked, even after the upload', async () => {
  const { api } = network
  const key = (await api.call('POST', '/v1/auth/api_key', { name: 'a' })) as { apiKey: string; id: string }
  const stopped = vi.fn<() => void>()
  vi.spyOn(ImageLibrary.prototype, 'import').mockImplementationOnce(async (tar, _, signal) => {
    const ended = once(signal, 'abort')
    await buffer(tar)
    await api.call('POST', `/v1/auth/api_keys/${key.id}/revoke`, {})
    await ended.then(stopped)
    throw signal.reason
  })
  await expect(api.as(key.apiKey).call('PUT', '/v1/dev/images?name=a', Buffer.from('tar'))).rejects.toThrow(
    'fetch failed'
  )
  await vi.waitFor(() => expect(stopped).toHaveBeenCalled())
})
