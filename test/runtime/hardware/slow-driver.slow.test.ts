import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { type Gpu, isLendable } from '../../../src/model/machine.ts'
import { MachineWatch } from '../../../src/node/machine-watch.ts'
import { TOOL_TIMEOUT_MS } from '../../../src/runtime/hardware/gpus/nvidia-driver.ts'
import { readHardware } from '../../../src/runtime/hardware/hardware.ts'
import { createLogger } from '../../../src/util/logger.ts'
import { until } from '../../support/command.ts'
import { folder } from '../../support/folder.ts'
import { StandInGpus } from '../../support/gpus.ts'

let machine: StandInGpus
let quick: string

beforeEach(async () => {
  machine = new StandInGpus(await folder())
  quick = readFileSync(join(machine.root, 'bin/nvidia-smi'), 'utf8')
  vi.stubEnv('NIGHTSHIFT_GPU_ROOT', machine.root)
  vi.stubEnv('PATH', `${machine.root}/bin:/usr/bin:/bin`)
  vi.stubEnv('CUDA_VISIBLE_DEVICES', undefined)
})
afterEach(() => {
  vi.restoreAllMocks()
  vi.unstubAllEnvs()
})

/** Makes nvidia-smi hang, and shortens the wait for it. Returns a function that counts its calls. */
function hang(): () => number {
  machine.write('bin/nvidia-smi', '#!/bin/sh\nexec sleep 300\n')
  const realSetTimeout = setTimeout
  const timers = vi
    .spyOn(globalThis, 'setTimeout')
    .mockImplementation((onEnd, ms, ...args: unknown[]) =>
      realSetTimeout(onEnd, ms === TOOL_TIMEOUT_MS ? 100 : ms, ...args)
    )
  return () => timers.mock.calls.filter(([, ms]) => ms === TOOL_TIMEOUT_MS).length
}

function recover(): void {
  machine.write('bin/nvidia-smi', quick)
  vi.restoreAllMocks()
}

async function watch(hardware: Awaited<ReturnType<typeof readHardware>>): Promise<(readonly Gpu[])[]> {
  const changes: (readonly Gpu[])[] = []
  const started = await MachineWatch.start({
    dataDir: machine.root,
    hardware,
    wanted: {},
    bandwidth: () => 0,
    log: createLogger('silent'),
    lookMs: 10,
    skipBenchmark: true,
    post: () => undefined,
    onGpus: gpus => changes.push(gpus)
  })
  onTestFinished(async () => await started.close())
  return changes
}

it('waits for an nvidia-smi that takes six seconds', async () => {
  machine.write('bin/nvidia-smi', quick.replace('\n', '\nsleep 6\n'))
  expect((await readHardware(machine.root)).gpus.filter(isLendable)).toHaveLength(2)
})

it('says that nvidia-smi hangs, and offers the GPUs once it answers', async () => {
  hang()
  const hardware = await readHardware(machine.root)
  expect(hardware.gpus).toMatchObject([{ unusable: expect.stringContaining('nvidia-smi') }])
  recover()
  const changes = await watch(hardware)
  await until(() => Promise.resolve(changes.length > 0))
  expect(changes[0]?.filter(isLendable)).toHaveLength(2)
})

it('keeps the GPUs while nvidia-smi hangs', async () => {
  const hardware = await readHardware(machine.root)
  const calls = hang()
  const changes = await watch(hardware)
  // a second call shows that the first has been dealt with
  await until(() => Promise.resolve(calls() >= 2))
  expect(changes).toEqual([])
  recover()
})
