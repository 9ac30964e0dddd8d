import { execFileSync } from 'node:child_process'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openFileLimitOf } from '../../../src/util/open-files.ts'
import { folder } from '../../support/folder.ts'
import { Api, ended, type StartedNode, startNode } from '../../support/nodes.ts'
import { submitNoops } from '../../support/wasm.ts'

const limit = ({ process: { pid } }: StartedNode, files: number | undefined): void =>
  void execFileSync('prlimit', [`--pid=${pid}`, `--nofile=${files}:`])

// The coordinator gets enough chunks for its database to need a new file. A worker's database hardly grows.
it.runIf(process.platform === 'linux').each([
  ['coordinator', 5000, 'no more files can be opened'],
  ['worker', 1000, 'EMFILE']
] as const)('a %s reports file descriptor exhaustion and then recovers', async (role, chunks, report) => {
  const dir = await folder({})
  const coordinator = await startNode('coordinator', `${dir}/coordinator`)
  onTestFinished(async () => await coordinator.stop('SIGKILL'))
  const worker = await startNode('worker', `${dir}/worker`, ['--peer', coordinator.addresses[0] ?? ''])
  onTestFinished(async () => await worker.stop('SIGKILL'))
  const node = { coordinator, worker }[role]
  const api = await Api.of(coordinator.dataDir)
  const id = await submitNoops(api, chunks)
  await api.waitFor(id, job => job.chunks.done > 0, 60_000)
  limit(node, 3)
  await vi.waitFor(() => expect(node.log()).toContain(report), 300_000)
  limit(node, openFileLimitOf())
  expect((await api.waitFor(id, ended, 120_000)).state).toBe('COMPLETED')
})
