import { createHash } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { BlobRef } from '../../../src/model/services.ts'
import { type LocalNetwork, localNetwork } from '../../support/network.ts'
import { type Api, ended } from '../../support/nodes.ts'
import { pushPython } from '../../support/push.ts'

const MANIFEST = { name: 'thief', version: '0.1', platform: 'python-wasm', entrypoint: 'main.py' }
const SHOUT = `import os
text = open(os.environ['TASK_DIR'] + '/data.bin').read()
open(os.environ['TASK_RESULTS_DIR'] + '/loud', 'w').write(text.upper())
`
const refOf = (text: string): BlobRef => ({
  sha256: createHash('sha256').update(text).digest('hex'),
  size: text.length
})
const pathOf = (text: string): string => `/v1/computing/content/${refOf(text).sha256}`

describe('access to content by hash', () => {
  let network: LocalNetwork
  let [eve, ada, admin] = [] as unknown as [Api, Api, Api]
  let app = ''
  beforeAll(async () => {
    network = await localNetwork(1)
    const add = async (id: string, role: string): Promise<Api> => {
      await network.api.call('POST', '/v1/auth/users', { id, role })
      await network.api.call('POST', '/v1/wallet/topup', { amount: '200', userId: id })
      const made = await network.api.call('POST', '/v1/auth/api_key', { name: id, userId: id })
      return network.api.as(made.apiKey as string)
    }
    eve = await add('eve', 'member')
    ada = await add('ada', 'member')
    admin = await add('max', 'admin')
    app = await pushPython(eve, 'app', SHOUT)
  })
  afterAll(async () => await network.close())

  /** The responses of every route that takes the hash of `text`. */
  async function responsesFor(api: Api, text: string): Promise<readonly { readonly status: number }[]> {
    const files = [{ path: 'main.py', ...refOf(text) }]
    return [
      await api.request('HEAD', pathOf(text)),
      await api.request('GET', pathOf(text)),
      await api.request('POST', '/v1/computing/jobs/plan', { app, files }),
      await api.request('POST', '/v1/computing/jobs', { app, files, run: true }),
      await api.request('POST', '/v1/dev/blocks', { manifest: MANIFEST, files, register: false })
    ]
  }

  it('hides the existence of content from a member who did not upload it', async () => {
    const absent = await responsesFor(eve, 'secret')
    expect(absent.filter(({ status }) => status < 400)).toEqual([])
    await ada.upload(Buffer.from('secret'))
    expect(await responsesFor(eve, 'secret')).toEqual(absent)
    for (const api of [ada, admin, network.api]) expect(await api.call('GET', pathOf('secret'))).toBe('secret')
    await eve.upload(Buffer.from('secret'))
    expect(await eve.call('GET', pathOf('secret'))).toBe('secret')
  })

  it('serves job output to the job owner but not to the app author', async () => {
    const files = [{ path: 'in', ...(await ada.upload(Buffer.from('salary'))) }]
    const { id } = await ada.submit({ app, files, config: { replicas: 1 } })
    expect((await ada.waitFor(id as string, ended, 50_000)).state).toBe('COMPLETED')
    expect(await ada.call('GET', pathOf('SALARY'))).toBe('SALARY')
    expect(await ada.call('GET', pathOf(SHOUT))).toBe(SHOUT)
    await ada.call('POST', '/v1/computing/jobs/plan', { app, files: [{ path: 'next', ...refOf('SALARY') }] })
    for (const text of ['salary', 'SALARY']) expect((await eve.request('HEAD', pathOf(text))).status).toBe(404)
  })

  it('serves app files only to users who can see the app', async () => {
    await pushPython(ada, 'app', 'print(1)', { register: true })
    expect((await eve.request('GET', pathOf('print(1)'))).status).toBe(404)
    await ada.call('POST', '/v1/dev/apps/test-app/publish')
    expect(await eve.call('GET', pathOf('print(1)'))).toBe('print(1)')
  })
})
