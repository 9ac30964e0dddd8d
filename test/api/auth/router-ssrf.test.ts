import { expect, it, onTestFinished, vi } from 'vitest'
import { RouterAddresses } from '../../../src/network/router-addresses.ts'
import { localNetwork } from '../../support/network.ts'

const ROUTER = '203.0.113.7'

it('blocks sources and webhooks at the public address of the router (SSRF)', async () => {
  const look = vi.spyOn(RouterAddresses.prototype, 'look').mockResolvedValue()
  const found = vi.spyOn(RouterAddresses.prototype, 'found', 'get').mockReturnValue([ROUTER])
  onTestFinished(() => [look, found].forEach(spy => spy.mockRestore()))
  const { api, close } = await localNetwork(0)
  onTestFinished(close)
  await vi.waitFor(() => expect(look).toHaveBeenCalled())
  for (const url of [`http://${ROUTER}/`, `http://[::ffff:${ROUTER}]/`]) {
    for (const dataSource of [
      { dataSourceDescriptor: 'url', params: { url } },
      { dataSourceDescriptor: 's3', params: { endpoint: url, bucketName: 'b' } }
    ])
      await expect(api.call('POST', '/v1/computing/datasource/test', { dataSource })).rejects.toThrow(/own network/)
    const { webhook } = await api.call('POST', '/v1/computing/webhooks', { url })
    await expect(api.call('POST', `/v1/computing/webhooks/${webhook.id}/test`, {})).rejects.toThrow(/own network/)
  }
})
