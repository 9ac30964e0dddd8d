import { execFileSync, spawnSync } from 'node:child_process'
import { rmSync } from 'node:fs'
import { expect, it, onTestFinished, vi } from 'vitest'
import { freeBytes } from '../../src/util/files/disk-reserve.ts'
import { folder } from '../support/folder.ts'
import { Api, ended, type StartedNode, startNode } from '../support/nodes.ts'
import { submitNoops } from '../support/wasm.ts'

const waits = ({ log }: StartedNode): number =>
  log().match(/the disk is full, so writes to \S+state wait/g)?.length ?? 0

it.runIf(process.platform === 'linux' && process.getuid?.() === 0)(
  'nodes whose disk another program fills wait and say so, go on by themselves, and can be stopped meanwhile',
  async () => {
    const dir = await folder({})
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=600m,mode=700', 'tmpfs', dir])
    onTestFinished(() => void execFileSync('umount', ['-l', dir]))
    const coordinator = await startNode('coordinator', `${dir}/coordinator`)
    onTestFinished(async () => await coordinator.stop('SIGKILL'))
    const worker = await startNode('worker', `${dir}/worker`, ['--peer', coordinator.addresses[0] ?? ''])
    onTestFinished(async () => await worker.stop('SIGKILL'))
    const nodes = [coordinator, worker]
    const api = await Api.of(coordinator.dataDir)
    const fillInJob = async (): Promise<string> => {
      const id = await submitNoops(api, 2000)
      await api.waitFor(id, job => job.chunks.done > 0, 60_000)
      const before = waits(coordinator)
      // a write that is under way must still find space
      execFileSync('fallocate', ['-l', String((await freeBytes(dir)) - 12 * 1024 ** 2), `${dir}/most`])
      await vi.waitUntil(() => waits(coordinator) > before, 60_000)
      spawnSync('dd', ['if=/dev/zero', `of=${dir}/rest`, 'bs=1M'])
      return id
    }

    const id = await fillInJob()
    expect((await api.request('POST', `/v1/computing/jobs/${id}/abort`)).status).toBe(507)
    expect(ended(await api.job(id))).toBe(false)
    for (const name of ['rest', 'most']) rmSync(`${dir}/${name}`)
    expect((await api.waitFor(id, ended, 120_000)).state).toBe('COMPLETED')
    expect(nodes.map(node => node.process.exitCode)).toEqual([null, null])

    await fillInJob()
    await Promise.all(nodes.map(async node => await node.stop()))
  },
  240_000
)
