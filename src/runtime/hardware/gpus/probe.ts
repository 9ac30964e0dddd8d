import { readlink } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { gpu as listGpus } from 'systeminformation/gpu'
import { type Gpu, isLendable } from '../../../model/machine.ts'
import { raceTimeout } from '../../../util/deadline.ts'
import { amdGpus } from './amd.ts'
import { entriesOrNone, textOrEmpty } from './host-files.ts'
import { nvidiaGpus } from './nvidia.ts'

const MAX_GPUS = 64
/** GPUs of other vendors are only listed, so they are not worth a wait. */
const OTHERS_TIMEOUT_MS = 5000
const MIXED_VENDORS = 'a worker offers one vendor; start it with an empty CUDA_VISIBLE_DEVICES to choose AMD'

/** The GPUs whose drivers answer, each with what a task needs to use it or the reason why none can. */
export async function probeGpus(): Promise<Gpu[]> {
  const others = raceTimeout(
    otherGpus().catch(() => []),
    OTHERS_TIMEOUT_MS,
    []
  )
  const [nvidia, amd, unsupported] = await Promise.all([nvidiaGpus(), amdGpus(), others])
  return [
    ...nvidia,
    ...(nvidia.some(isLendable)
      ? amd.map(({ access: _access, ...gpu }) => ({ ...gpu, unusable: MIXED_VENDORS }))
      : amd),
    ...unsupported.filter(({ driver }) => driver !== 'amdgpu' || amd.length === 0)
  ].slice(0, MAX_GPUS)
}

async function otherGpus(): Promise<Gpu[]> {
  const drivers = process.platform === 'linux' ? await renderDrivers() : undefined
  if (drivers?.size === 0) return []
  return (await listGpus())
    .filter(({ model, vendor }) => model !== '' && !/nvidia/i.test(`${vendor} ${model}`))
    .flatMap(({ model, vram, busAddress = '', driverVersion }) => {
      const driver =
        drivers === undefined
          ? driverVersion
          : [...drivers].find(([address]) => busAddress !== '' && address.endsWith(busAddress.toLowerCase()))?.[1]
      if (driver === undefined && drivers !== undefined) return []
      const unusable = 'only CUDA and ROCm devices on Linux are supported'
      const gpu = { model: model.slice(0, 128), vramMiB: vram ?? 0, unusable }
      return driver === undefined ? gpu : { ...gpu, driver: driver.slice(0, 64) }
    })
}

/** Drivers of devices that can compute or render under Linux, by PCI address. */
async function renderDrivers(): Promise<ReadonlyMap<string, string>> {
  const nodes = (await entriesOrNone('/sys/class/drm')).filter(name => name.startsWith('renderD'))
  const found = await Promise.all(
    nodes.map(async name => {
      const device = `/sys/class/drm/${name}/device`
      return [await target(device), await target(join(device, 'driver'))] as const
    })
  )
  return new Map(found.filter(([address, driver]) => address !== '' && driver !== ''))
}

/** Changes when GPUs or their drivers may have changed. It asks no driver, so it is fast. */
export async function gpuStamp(): Promise<string> {
  if (process.platform !== 'linux') return ''
  const [devices, nodes, version] = await Promise.all([
    entriesOrNone('/dev'),
    entriesOrNone('/dev/dri'),
    textOrEmpty('/proc/driver/nvidia/version')
  ])
  return JSON.stringify([devices.filter(name => name.startsWith('nvidia')), nodes, version])
}

async function target(link: string): Promise<string> {
  return basename(await readlink(link).catch(() => '')).toLowerCase()
}
