import { totalmem } from 'node:os'
import { expect, it, vi } from 'vitest'
import * as memory from '../../src/runtime/hardware/kernel-memory.ts'
import { openRig, WHY_NOT } from './support/engine.ts'
import { busyboxLayer, makeImage } from './support/image.ts'

it.skipIf(WHY_NOT !== undefined)('a container ends when the kernel takes memory for it without end', async () => {
  const rig = await openRig()
  // a real attack would take gigabytes of the machine that runs the tests
  const kernel = vi.spyOn(memory, 'kernelBytes')
  try {
    const { outcome } = await rig.run(makeImage([await busyboxLayer()]), 'echo now; sleep 2', {
      onLog: () => {
        kernel.mockReturnValue(totalmem())
      }
    })
    expect(outcome).toMatchObject({ ok: false, failureClass: 'transport', message: expect.stringMatching(/kernel/) })
  } finally {
    kernel.mockRestore()
    await rig.close()
  }
})
