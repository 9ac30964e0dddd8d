import { describe, expect, it, onTestFailed, onTestFinished } from 'vitest'
import { MIB } from '../../src/model/units.ts'
import { BucketRig, canRun } from './rig.ts'

/** The coordinator keeps 256 MiB of this free. */
const DISK_MIB = 320
const OBJECT_MIB = 5
const COUNT = (3 * DISK_MIB) / OBJECT_MIB

describe.each([
  ['minio', 'trusted'],
  ['seaweedfs', 'none']
] as const)('a job of three times the disk, on %s', (server, writers) => {
  it.runIf(canRun(server))(
    'finishes on an own worker, a volunteer and a liar, through a kill of the coordinator',
    { timeout: 1_800_000 },
    async () => {
      const rig = await BucketRig.start(server, DISK_MIB)
      onTestFinished(async () => await rig.close())
      onTestFailed(() => console.error(rig.logs().slice(-10_000)))
      await Promise.all([rig.startCoordinator(), rig.fill('in', COUNT, OBJECT_MIB * MIB)])
      await rig.startWorker('volunteer', ['--slots', '1'])
      await rig.startWorker('liar', ['--slots', '1', '--faults', JSON.stringify({ lie: true })])
      const id = await rig.submit('in', 'out', 'public')
      // alone at first, or the own worker, which is free, could take every chunk
      await rig.api.waitFor(id, job => job.chunks.done >= 4, 180_000)
      await rig.startWorker('own', ['--slots', '1'])
      await rig.api.waitFor(id, job => job.chunks.done >= COUNT / 3, 180_000)
      const before = await settledAttempts(rig, id)
      await rig.coordinator.stop('SIGKILL')
      await rig.startCoordinator()

      const job = await rig.ended(id)
      expect(job.error).toBeUndefined()
      expect(job).toMatchObject({ state: 'COMPLETED', direct: { writers }, chunks: { done: COUNT } })
      expect(await rig.objects('out')).toEqual(await rig.expected('in'))
      await rig.cli('job', 'get', id, '--out', rig.path('got'))
      const rerun = ['--rerun', '3', '--input', rig.path('in'), '--app', rig.path('inverter')]
      await rig.cli('receipt', 'verify', rig.path('got/receipt.json'), '--outputs', rig.path('got/outputs'), ...rerun)

      const after = await settledAttempts(rig, id)
      expect(before.length).toBeGreaterThan(0)
      expect(after, 'no accepted chunk ran again').toEqual(expect.arrayContaining([...before]))
      const peerOf = (name: string) => rig.workers.get(name)?.peerId
      const paid = new Set(after.map(({ worker }) => worker))
      expect(['own', 'volunteer', 'liar'].map(name => paid.has(peerOf(name) ?? ''))).toEqual([true, true, false])
      const { machines } = await rig.api.call('GET', '/v1/computing/machines')
      const struck = (machines as { peer: string; strikes: number }[]).filter(({ strikes }) => strikes > 0)
      expect(struck.map(({ peer }) => peer)).toEqual([peerOf('liar')])
      expect(rig.proxy.requests('GET', 'in/', true).length).toBeGreaterThan(COUNT / 2)
      expect(rig.proxy.requests('PUT', 'out/', true).length > 0).toBe(writers !== 'none')
    }
  )
})

async function settledAttempts(rig: BucketRig, id: string): Promise<readonly { worker: string }[]> {
  const { tasks } = await rig.api.call('GET', `/v1/computing/jobs/${id}/tasks?limit=10000&state=SETTLED`)
  return (tasks as { chunk: number; epoch: number; worker: string }[]).map(({ chunk, epoch, worker }) => ({
    chunk,
    epoch,
    worker
  }))
}
