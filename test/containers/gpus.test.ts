import { expect, it, onTestFinished } from 'vitest'
import { GpuPool } from '../../src/runtime/gpus/pool.ts'
import type { GpuRequest } from '../../src/model/gpu.ts'
import { folder } from '../support/folder.ts'
import { SHOW_GPUS, StandInGpus } from '../support/gpus.ts'
import { openRig, SOCKET } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

it("gives a container its own devices and the driver, and keeps the image's search paths", async () => {
  const pool = new GpuPool(await new StandInGpus(await folder()).probe(), await folder())
  const rig = await openRig({ socket: SOCKET ?? 'none', gpus: pool })
  onTestFinished(rig.close)
  const image = makeImage([await busyboxLayer()], { config: { Env: ['PATH=/bin', 'LD_LIBRARY_PATH=/opt/a=b'] } })
  const output = async (gpus: GpuRequest, more = ''): Promise<string> => {
    const { outcome, log } = await rig.run(image, SHOW_GPUS + more, { container: { gpus } })
    expect(outcome, JSON.stringify(outcome)).toMatchObject({ ok: true })
    return log
  }
  const more = 'printf cuda >/proc/self/task/$$/comm && echo ${PATH%%:*} ${LD_LIBRARY_PATH#*:} $(nvidia-smi | wc -l)'
  expect(await output(['t4'], more)).toBe('[0] /dev/nvidia0=7 cdi-driver\n/bin /opt/a=b 2\n')
  expect(await output(2)).toBe('[0,1] /dev/nvidia0=7 /dev/nvidia1=5 cdi-driver\n')
  expect(await output(0)).toBe('[]\n')
})

it('gives a container half its memory as shared memory', async () => {
  const pool = new GpuPool(await new StandInGpus(await folder()).probe(), await folder())
  const rig = await openRig({ socket: SOCKET ?? 'none', gpus: pool })
  onTestFinished(rig.close)
  const image = makeImage([await busyboxLayer()])
  const script = "df -m /dev/shm | awk 'NR == 2 { print $2 }'"
  const { log } = await rig.run(image, script, { container: { gpus: 1 }, limits: { memoryMiB: 400 } })
  expect(log).toBe('200\n')
})
