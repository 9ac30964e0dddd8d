import { chmod, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { readHardware } from '../../src/runtime/hardware/hardware.ts'
import { speedKey } from '../../src/runtime/hardware/speed.ts'
import type { Gpu } from '../../src/model/machine.ts'
import { clampToHardware, machineFile, MachineWatch, readMeasured } from '../../src/node/machine-watch.ts'
import { createLogger } from '../../src/util/logger.ts'
import type { Machine } from '../../src/worker/state.ts'
import { folder } from '../support/folder.ts'

const SOON = { timeout: 60_000, interval: 20 }
const SMI = '#!/bin/sh\necho "NVIDIA A100-SXM4-40GB, 40960, 550.54.15, GPU-a, 00000000:17:00.0, Disabled"\n'

describe('MachineWatch', () => {
  let dir = ''
  let reported: Partial<Machine>[] = []
  let gpus: (readonly Gpu[])[] = []
  let bandwidth = 0
  let watch: MachineWatch | undefined
  const path = process.env['PATH'] ?? ''

  beforeEach(async () => {
    dir = await folder()
    reported = []
    gpus = []
    bandwidth = 0
  })
  afterEach(async () => {
    await watch?.close()
    watch = undefined
    process.env['PATH'] = path
  })

  async function start(): Promise<MachineWatch> {
    watch = await MachineWatch.start({
      dataDir: dir,
      hardware: await readHardware(dir),
      wanted: {},
      bandwidth: () => bandwidth,
      log: createLogger('silent'),
      lookMs: 10,
      post: machine => {
        reported.push(machine)
      },
      onGpus: found => {
        gpus.push(found)
      }
    })
    return watch
  }

  it('benchmarks once and persists speed and bandwidth', async () => {
    const first = await start()
    await vi.waitFor(() => {
      expect(reported.some(({ speed }) => speed !== undefined)).toBe(true)
    }, SOON)
    const speed = reported.find(machine => machine.speed !== undefined)?.speed
    bandwidth = 7_000_000
    await first.close()
    expect(await readMeasured(dir)).toMatchObject({ bandwidth: 7_000_000, speed: { score: speed } })
    reported = []
    await start()
    expect(reported[0]).toMatchObject({ speed })
  })

  it('repeats a benchmark that is stale or from another Node version', async () => {
    const { cpuModel, arch } = await readHardware(dir)
    for (const speed of [
      { key: 'another', score: 1, at: Date.now() },
      { key: speedKey({ cpuModel, arch }), score: 1, at: Date.now() - 31 * 86_400_000 }
    ]) {
      reported = []
      await writeFile(machineFile(dir), JSON.stringify({ bandwidth: 0, speed }))
      const one = await start()
      await vi.waitFor(() => {
        expect(reported.find(machine => machine.speed !== undefined)?.speed).toBeGreaterThan(1)
      }, SOON)
      await one.close()
    }
  })

  it.each(['', '{', 'null', '{"bandwidth":-1,"speed":{"key":1,"score":"x"}}'])(
    'ignores the invalid cache file %j',
    async text => {
      await writeFile(machineFile(dir), text)
      expect(await readMeasured(dir)).toEqual({ bandwidth: 0 })
    }
  )

  it('detects a GPU driver disappearing and returning', async () => {
    const smi = join(dir, 'nvidia-smi')
    await writeFile(smi, SMI)
    await chmod(smi, 0o755)
    process.env['PATH'] = `${dir}:${path}`
    await start()
    expect(await readFile(smi, 'utf8')).toBe(SMI)
    await rm(smi)
    await vi.waitFor(() => {
      expect(gpus.at(-1)).toEqual([])
    }, SOON)
    await vi.waitFor(() => {
      expect(reported.findLast(machine => machine.numericClass !== undefined)?.numericClass).toMatch(/^(?!.*gpu=)/)
    }, SOON)
    await writeFile(smi, SMI)
    await chmod(smi, 0o755)
    await vi.waitFor(() => {
      expect(gpus.at(-1)).toMatchObject([{ model: 'NVIDIA A100-SXM4-40GB', vramMiB: 40_960, driver: '550.54.15' }])
    }, SOON)
    await vi.waitFor(() => {
      expect(reported.at(-1)?.hardware?.gpus).toHaveLength(1)
    }, SOON)
  })
})

it("caps lent resources at the machine's capacity", () => {
  expect(clampToHardware({ cores: 64, memoryMiB: 1024 }, { cores: 2, memoryMiB: 4096 })).toEqual({
    cores: 2,
    memoryMiB: 1024
  })
  expect(clampToHardware({}, { cores: 2, memoryMiB: 4096 })).toEqual({ cores: 2, memoryMiB: 4096 })
})
