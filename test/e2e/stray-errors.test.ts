import { expect, it, onTestFinished, vi } from 'vitest'
import { folder } from '../support/folder.ts'
import { Api, startNode } from '../support/nodes.ts'

it('a node outlives what a library throws where nothing catches it, and says so', async () => {
  const dir = await folder({
    'library.mjs': `process.on('SIGUSR2', () => { Promise.reject(new Error('later')); throw new Error('at once') })`
  })
  const node = await startNode('coordinator', `${dir}/data`, [], { NODE_OPTIONS: `--import=${dir}/library.mjs` })
  onTestFinished(async () => await node.stop())
  node.process.kill('SIGUSR2')
  await vi.waitFor(() => expect(node.log()).toMatch(/outlives.*at once[^]*outlives.*later/), 20_000)
  expect((await (await Api.of(node.dataDir)).request('GET', '/v1/computing/status')).status).toBe(200)
})
