import { execFileSync } from 'node:child_process'
import { expect, it, onTestFinished, vi } from 'vitest'
import { openFileLimitOf } from '../../../src/util/open-files.ts'
import { folder } from '../../support/folder.ts'
import { Api, ended, type StartedNode, startNode } from '../../support/nodes.ts'
import { submitNoops } from '../../support/wasm.ts'

const limit = ({ process: { pid } }: StartedNode, files: number | undefined): void =>
  void execFileSync('prlimit', [`--pid=${pid}`, `--nofile=${files}:`])

it.runIf(process.platform === 'linux').each(['coordinator', 'worker'] as const)(
  'a %s reports file descriptor exhaustion and then recovers',
  async role => {
    const dir = await folder({})
    const coordinator = await startNode('coordinator', `${dir}/coordinator`)
    onTestFinished(async () => await coordinator.stop('SIGKILL'))
    const worker = await startNode('worker', `${dir}/worker`, ['--peer', coordinator.addresses[0] ?? ''])
    onTestFinished(async () => await worker.stop('SIGKILL'))
    const node = { coordinator, worker }[role]
    const api = await Api.of(coordinator.dataDir)
    const id = await submitNoops(api, 5000)
    await api.waitFor(id, job => job.chunks.done > 0, 60_000)
    limit(node, 3)
    await vi.waitFor(() => expect(node.log()).toContain('no more files can be opened'), 60_000)
    limit(node, openFileLimitOf())
    expect((await api.waitFor(id, ended, 120_000)).state).toBe('COMPLETED')
  },
  240_000
)
