import { existsSync } from 'node:fs'
import { type GpuAccess, isGpuVisible } from '../../../model/gpu.ts'
import type { Gpu } from '../../../model/machine.ts'
import { type CdiDevice, readCdiDevices } from './cdi.ts'
import { inGpuRoot, textOrEmpty, usableNode } from './host-files.ts'
import { driverFromCdi, driverFromLinkerCache, driverToolOutput, TOOL_TIMEOUT_MS } from './nvidia-driver.ts'

const QUERY = '--query-gpu=name,memory.total,driver_version,uuid,pci.bus_id,mig.mode.current'
const UVM = '/dev/nvidia-uvm'
const WSL_NODE = '/dev/dxg'
const GPU_NODE = /^\/dev\/nvidia\d+$/
/** Only displays and graphics need these. */
const DISPLAY_NODE = /^\/dev\/(dri\/|nvidia-modeset)/

const UNANSWERED: Gpu = {
  model: 'NVIDIA GPU',
  vramMiB: 0,
  isUnanswered: true,
  unusable: `nvidia-smi did not answer within ${TOOL_TIMEOUT_MS / 1000} s; "sudo nvidia-smi -pm 1" makes it faster`
}

interface Installation {
  readonly cdi: readonly CdiDevice[]
  readonly linked: GpuAccess['driverFiles']
  readonly isWsl: boolean
}

/** In the order of nvidia-smi, which is that of the PCI bus. */
export async function nvidiaGpus(): Promise<Gpu[]> {
  const listing = await driverToolOutput('nvidia-smi', [QUERY, '--format=csv,noheader,nounits'])
  if (listing === undefined) return [UNANSWERED]
  const rows = listing
    .split('\n')
    .map(line => line.split(', ').map(field => field.trim()))
    .filter(fields => fields.length === QUERY.split(',').length)
  if (rows.length === 0) return []
  const installation = await readInstallation()
  return await Promise.all(
    rows.map(async ([model = '', memory = '', driver = '', id = '', bus = '', mig], index): Promise<Gpu> => {
      const gpu = {
        model: (/nvidia/i.test(model) ? model : `NVIDIA ${model}`).slice(0, 128),
        vramMiB: Number.isSafeInteger(Number(memory)) ? Number(memory) : 0,
        driver: driver.slice(0, 64)
      }
      const identity = { vendor: 'nvidia', id, index } as const
      if (!isGpuVisible(identity, process.env)) return { ...gpu, unusable: 'CUDA_VISIBLE_DEVICES excludes it' }
      if (mig === 'Enabled') return { ...gpu, unusable: 'it is split into MIG instances, which are not supported' }
      const found = await locate(id, bus, installation)
      return typeof found === 'string' ? { ...gpu, unusable: found } : { ...gpu, access: { ...identity, ...found } }
    })
  )
}

async function readInstallation(): Promise<Installation> {
  const isWsl = existsSync(inGpuRoot(WSL_NODE))
  // CUDA creates this node on first use through a setuid helper, which does not work in a sandbox
  if (!isWsl && !existsSync(inGpuRoot(UVM))) await driverToolOutput('nvidia-modprobe', ['-u', '-c=0'])
  const [cdi, linked] = await Promise.all([readCdiDevices('nvidia.com/gpu'), driverFromLinkerCache()])
  return { cdi, linked, isWsl }
}

/** A GPU's device nodes and driver, or why tasks cannot use it. */
async function locate(
  uuid: string,
  bus: string,
  { cdi, linked, isWsl }: Installation
): Promise<Pick<GpuAccess, 'nodes' | 'sharesNodes' | 'driverFiles'> | string> {
  // Minor numbers differ from indexes and can change at boot, so the kernel's answer beats a specification's names.
  const own = isWsl ? WSL_NODE : ((await nodeAt(bus)) ?? onlyGpuNode(cdi.find(({ name }) => name === uuid)))
  if (own === undefined) return 'neither /proc/driver/nvidia nor a CDI specification names its device node'
  const described = cdi.find(device => onlyGpuNode(device) === own)
  const required = isWsl ? [own] : [own, '/dev/nvidiactl', UVM]
  const sources = new Map([...required, `${UVM}-tools`].map(path => [path, path]))
  for (const { path, hostPath = path } of described?.deviceNodes ?? [])
    if (!DISPLAY_NODE.test(path)) sources.set(path, hostPath)
  const found = await Promise.all([...sources].map(async ([path, source]) => await usableNode(path, source)))
  const nodes = found.filter(node => node !== undefined)
  const missing = required.find(path => !nodes.some(node => node.path === path))
  if (missing === UVM) return `this user cannot open ${UVM}; run "sudo nvidia-modprobe -u -c=0"`
  if (missing !== undefined) return `this user cannot open ${missing}; check its group and mode`
  return { nodes, sharesNodes: isWsl, driverFiles: (described && (await driverFromCdi(described))) ?? linked }
}

/** @param bus as nvidia-smi prints it, with a domain of eight digits */
async function nodeAt(bus: string): Promise<string | undefined> {
  const address = bus.toLowerCase().replace(/^0+(?=\w{4,}:)/, '')
  const information = await textOrEmpty(inGpuRoot(`/proc/driver/nvidia/gpus/${address}/information`))
  const minor = /^Device Minor:\s*(\d+)/m.exec(information)?.[1]
  return minor === undefined ? undefined : `/dev/nvidia${minor}`
}

function onlyGpuNode(device: CdiDevice | undefined): string | undefined {
  const nodes = device?.deviceNodes.filter(({ path }) => GPU_NODE.test(path))
  return nodes?.length === 1 ? nodes[0]?.path : undefined
}
