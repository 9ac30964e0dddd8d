import { expect, it, onTestFinished, vi } from 'vitest'
import { folder } from '../../support/folder.ts'
import { Api, startNode } from '../../support/nodes.ts'

it('a node logs and survives uncaught library errors', async () => {
  const dir = await folder({
    'library.mjs': `process.on('SIGUSR2', () => { Promise.reject(new Error('later')); throw new Error('at once') })`
  })
  const node = await startNode('coordinator', `${dir}/data`, [], { NODE_OPTIONS: `--import=${dir}/library.mjs` })
  onTestFinished(async () => await node.stop())
  node.process.kill('SIGUSR2')
  await vi.waitFor(() => expect(node.log()).toMatch(/keeps running.*at once[^]*keeps running.*later/))
  expect((await (await Api.of(node.dataDir)).request('GET', '/v1/computing/status')).status).toBe(200)
})

it('library console output goes through the rate-limited log', async () => {
  const node = await startNode('coordinator', `${await folder({})}/data`, [])
  onTestFinished(async () => await node.stop())
  // The S3 SDK prints an unparsable URL twice per request.
  const dataSource = { dataSourceDescriptor: 's3', params: { bucketName: 'xn--a' } }
  await (await Api.of(node.dataDir)).request('POST', '/v1/computing/datasource/test', { dataSource })
  await vi.waitFor(() => expect(node.log()).toContain('Failed to construct URL'))
  expect(node.log()).toContain('"msg":"Failed to construct URL')
})
