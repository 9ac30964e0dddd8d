import { execFileSync } from 'node:child_process'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openFileLimitOf } from '../../../src/util/open-files.ts'
import { folder } from '../../support/folder.ts'
import { Api, ended, type StartedNode, startNode } from '../../support/nodes.ts'
import { compileWat, NOOP, pushWasm, submitNoops } from '../../support/wasm.ts'

const limit = ({ process: { pid } }: StartedNode, files: number | undefined): void =>
  void execFileSync('prlimit', [`--pid=${pid}`, `--nofile=${files}:`])

/** LevelDB opens a new file after 4 MiB of writes. This leaves a few hundred chunks to get there. */
async function fillWriteBuffer(api: Api): Promise<void> {
  const app = await pushWasm(api, 'noop', await compileWat(NOOP))
  for (let i = 0; i < 4; i++)
    await api.call('POST', '/v1/computing/jobs', { name: 'large', app, params: { app: { text: 'x'.repeat(900_000) } } })
}

it.runIf(process.platform === 'linux').each([
  ['coordinator', 500, 'no more files can be opened'],
  ['worker', 300, 'EMFILE']
] as const)('a %s reports file descriptor exhaustion and then recovers', async (role, chunks, report) => {
  const dir = await folder({})
  const coordinator = await startNode('coordinator', `${dir}/coordinator`)
  onTestFinished(async () => await coordinator.stop('SIGKILL'))
  const worker = await startNode('worker', `${dir}/worker`, ['--peer', coordinator.addresses[0] ?? ''])
  onTestFinished(async () => await worker.stop('SIGKILL'))
  const node = { coordinator, worker }[role]
  const api = await Api.of(coordinator.dataDir)
  if (role === 'coordinator') await fillWriteBuffer(api)
  const id = await submitNoops(api, chunks)
  await api.waitFor(id, job => job.chunks.done > 0, 60_000)
  limit(node, 3)
  await vi.waitFor(() => expect(node.log()).toContain(report), 120_000)
  limit(node, openFileLimitOf())
  expect((await api.waitFor(id, ended, 120_000)).state).toBe('COMPLETED')
})
