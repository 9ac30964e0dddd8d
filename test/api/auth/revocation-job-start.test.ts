import { hash } from 'node:crypto'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { expect, it, onTestFinished, vi } from 'vitest'
import { localNetwork } from '../../support/network.ts'
import { compileWat, NOOP, pushWasm } from '../../support/wasm.ts'

const ID = 'j-abcdefghijklmnop'
const refOf = (bytes: Buffer) => ({ digest: `sha256:${hash('sha256', bytes)}`, size: bytes.length })

/** Starts a registry with one empty image, whose manifest it serves only after `first`. Returns its host. */
async function slowRegistry(first: () => Promise<unknown>): Promise<string> {
  const layer = Buffer.alloc(1024)
  const rootfs = { type: 'layers', diff_ids: [refOf(layer).digest] }
  const config = Buffer.from(
    JSON.stringify({ architecture: process.arch.replace('x64', 'amd64'), os: 'linux', rootfs })
  )
  const layers = [{ mediaType: 'application/vnd.oci.image.layer.v1.tar', ...refOf(layer) }]
  const manifest = JSON.stringify({ schemaVersion: 2, config: refOf(config), layers })
  const registry = createServer(({ url = '' }, response) => {
    const blob = [layer, config].find(bytes => url.endsWith(refOf(bytes).digest))
    if (url.includes('/manifests/')) void first().then(() => response.end(manifest))
    else response.writeHead(url.startsWith('/v2/') ? 200 : 404).end(blob)
  }).listen(0, '127.0.0.1')
  await once(registry, 'listening')
  onTestFinished(() => void registry.close())
  return `127.0.0.1:${(registry.address() as AddressInfo).port}`
}

it.each(['a new job', 'a draft', 'a failed job'])(
  'does not start %s if the key is revoked during the image pull',
  async kind => {
    const { api, close } = await localNetwork(0, '1000', undefined, { allowInnerSources: true })
    onTestFinished(close)
    const key = (await api.call('POST', '/v1/auth/api_key', { name: 'a' })) as { apiKey: string; id: string }
    const thief = api.as(key.apiKey)
    const host = await slowRegistry(async () => {
      await api.call('POST', `/v1/auth/api_keys/${key.id}/revoke`, {})
    })
    const config = { container: `${host}/slow:1` }
    await thief.call('POST', '/v1/dev/blocks', {
      manifest: { name: 'slow', version: '0.1', platform: 'docker', entrypoint: 'a', platform_config: config },
      files: [{ path: 'a', ...(await thief.upload(Buffer.from('a'))) }]
    })
    const post = async (path: string, body: object) =>
      (await thief.call('POST', `/v1/computing/jobs${path}`, body)) as unknown
    const start = async (): Promise<unknown> => {
      if (kind === 'a new job') return await post('', { app: 'slow', run: true })
      if (kind === 'a draft') {
        await post('', { jobId: ID, app: 'slow' })
        return await post(`/${ID}/run`, {})
      }
      const dataSource = { dataSourceDescriptor: 'url', params: { url: `http://${host}/missing` } }
      await post('', { jobId: ID, app: await pushWasm(api, 'noop', await compileWat(NOOP)), dataSource, run: true })
      await vi.waitUntil(async () => JSON.stringify(await post('/filter', {})).includes('FAILED'))
      return await post(`/${ID}/retry`, { app: 'slow' })
    }
    await expect(start()).rejects.toThrow('was revoked while')
  }
)
