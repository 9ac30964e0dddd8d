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
  const dir = await folder({ 'library.mjs': `process.on('SIGUSR2', () => console.error('Failed to %s', 'parse'))` })
  const node = await startNode('coordinator', `${dir}/data`, [], { NODE_OPTIONS: `--import=${dir}/library.mjs` })
  onTestFinished(async () => await node.stop())
  node.process.kill('SIGUSR2')
  await vi.waitFor(() => expect(node.log()).toContain('Failed to parse'))
  expect(node.log()).toContain('"msg":"Failed to parse"')
})
