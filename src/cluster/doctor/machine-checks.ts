import { existsSync } from 'node:fs'
import { access, constants, open } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { runsUnsandboxed } from '../own-machine.ts'
import { probeViews } from '../../commands/runtime/probe-views.ts'
import { connectEngine, type EngineInfo, findSocket } from '../../runtime/containers/engine.ts'
import {
  CONTAINERS_UNKILLABLE,
  ENGINE_WITHOUT_LIMITS,
  NO_NETWORK_NAMESPACE,
  SAMPLED_LIMITS
} from '../../runtime/containers/exposure.ts'
import { containerGpuLimits } from '../../runtime/gpus/containers.ts'
import { canGetCgroups } from '../../runtime/programs/systemd-scope.ts'
import { bubblewrapFeatures } from '../../runtime/sandbox/bubblewrap.ts'
import {
  NETWORK_NAMESPACE_REMEDY,
  appArmorConfinesBubblewrap,
  appArmorRemedy
} from '../../runtime/sandbox/diagnosis.ts'
import { detectIsolation, sandboxProblem } from '../../runtime/sandbox/isolation.ts'
import { readHardware } from '../../runtime/hardware/hardware.ts'
import { errorMessage } from '../../model/errors.ts'
import { type Gpu, type Hardware, isLendable } from '../../model/machine.ts'
import { removeFile } from '../../fs/remove-tree.ts'
import { dataRoot } from '../../util/paths.ts'
import { GPUS_NEED_ENGINE } from '../../worker/withheld.ts'
import os from 'node:os'
import { findPerl } from '../../commands/runtime/launcher.ts'
import { broken, type Finding, note, ok, warning } from '../../model/findings.ts'
import { checkSpace, medianValue } from '../../service/problems/checks.ts'
import { succeeds } from '../../util/fallible.ts'

/** A node fsyncs before every acknowledgement. Above this latency the disk delays results and payments. */
const SLOW_SYNC_MS = 50
const SYNCS = 5
const DATA_DIR_REMEDY = 'make it writable for this user, or choose another with --data'

/** Checks the data directory for write access, fsync latency and free space. */
export async function checkDirectory(dir: string): Promise<readonly Finding[]> {
  const nearest = nearestExisting(dir)
  if (nearest !== dir) {
    const writable = await succeeds(access(nearest, constants.W_OK))
    const found = writable
      ? note('DATA_FOLDER', `there is no data directory ${dir} yet: a node makes it when it starts`)
      : broken(
          'DATA_FOLDER',
          `the data directory ${dir} is not there, and cannot be made in ${nearest}`,
          DATA_DIR_REMEDY
        )
    return [found, await checkSpace(nearest)]
  }
  const syncs = await timeSyncs(dir)
  if (typeof syncs === 'string')
    return [broken('DATA_FOLDER', `the data directory ${dir} cannot be written: ${syncs}`, DATA_DIR_REMEDY)]
  return [
    ok('DATA_FOLDER', dir),
    syncs > SLOW_SYNC_MS
      ? warning(
          'DISK_SLOW',
          `a synced write takes ${syncs.toFixed(1)} ms (median of ${SYNCS})`,
          'put the data directory on an SSD or a local disk: results and payments wait for these writes'
        )
      : ok('DISK_SYNC', `a synced write takes ${syncs.toFixed(1)} ms`),
    await checkSpace(dir)
  ]
}

/** The directory itself, or the nearest parent that exists. */
function nearestExisting(dir: string): string {
  const path = resolve(dir)
  return existsSync(path) || dirname(path) === path ? dir : nearestExisting(dirname(path))
}

/** Median latency of synced writes in milliseconds, or an error message. */
async function timeSyncs(dir: string): Promise<number | string> {
  const file = join(dir, `.doctor-${process.pid}`)
  try {
    const handle = await open(file, 'wx', 0o600)
    try {
      const times: number[] = []
      for (let i = 0; i < SYNCS; i++) {
        const start = performance.now()
        await handle.write(Buffer.alloc(4096, i), 0, 4096, i * 4096)
        await handle.sync()
        times.push(performance.now() - start)
      }
      return medianValue(times) ?? 0
    } finally {
      await handle.close()
      await removeFile(file)
    }
  } catch (error) {
    return errorMessage(error)
  }
}

/** Approximate minimum for a node and its apps. */
const LOW_MEMORY_MIB = 768

/** Checks the Node version, sandbox, container support and capacity. */
export async function checkMachine(): Promise<readonly Finding[]> {
  const hardware = await readHardware()
  return [
    ok('NODE_VERSION', `Node ${process.versions.node}`),
    await isolation(),
    await commandViews(),
    ...(await containers(hardware.gpus)),
    ...capacity(hardware)
  ]
}

async function isolation(): Promise<Finding> {
  const problem = await sandboxProblem()
  if (problem === undefined) {
    const text = 'apps run in a bubblewrap sandbox'
    if ((await bubblewrapFeatures()).unshareNet) return ok('ISOLATION', text)
    const limits = '"map --no-network" is refused, and apps without network access have no loopback'
    return note('ISOLATION', `${text}, but without network namespaces: ${limits}`, NETWORK_NAMESPACE_REMEDY)
  }
  const { cause, remedy } = problem
  if (runsUnsandboxed())
    return warning('ISOLATION', `your own jobs run without a sandbox, and others are refused: ${cause}`, remedy)
  return broken(
    'ISOLATION',
    `this machine cannot sandbox apps: ${cause}`,
    `${remedy}; or run your own jobs without a sandbox: "nightshift up --allow-process-isolation"`
  )
}

async function commandViews(): Promise<Finding> {
  if (findPerl() === undefined)
    return warning(
      'NO_PERL',
      'there is no Perl, so this machine cannot run the commands of "map"',
      'install the package "perl"'
    )
  const snapshot = `this machine takes no part in another machine's "map" without --share snapshot`
  if ((await sandboxProblem()) !== undefined) return note('VIEW', `without a sandbox, ${snapshot}`)
  const { overlay, fuse } = await probeViews(existsSync(dataRoot()) ? dataRoot() : os.tmpdir())
  if (overlay !== undefined)
    return note(
      'VIEW',
      `commands run in a copy of their directory, and ${snapshot}: ${overlay}`,
      appArmorConfinesBubblewrap()
        ? appArmorRemedy()
        : 'use Linux 5.11 or newer with unrestricted user namespaces, and a data directory on a local disk'
    )
  if (fuse === undefined) return ok('VIEW', "another machine's commands see that machine's file system")
  const remedy = fuse.includes('/dev/fuse')
    ? 'as root: modprobe fuse && chmod 666 /dev/fuse'
    : 'have an administrator allow FUSE mounts in user namespaces'
  return note('VIEW', `${snapshot}: ${fuse}`, remedy)
}

/** A container engine is needed only for egress and alternative OCI runtimes. */
async function containers(gpus: readonly Gpu[]): Promise<readonly Finding[]> {
  const socket = findSocket()
  const runsDirectly = (await detectIsolation()) === 'namespaces'
  if (socket === undefined && runsDirectly)
    return [ok('ENGINE', 'no container engine: containers use bubblewrap'), ...(await exposure(gpus))]
  const remedy = 'to run containers, get the sandbox to work, or install Docker or Podman'
  if (socket === undefined)
    return [note('ENGINE', 'no container engine answers: this machine runs no containers', remedy)]
  try {
    const { info } = await connectEngine(socket)
    return [ok('ENGINE', `${info.name} ${info.version} at ${socket}`), ...(await exposure(gpus, info))]
  } catch (error) {
    const failure = `engine at ${socket} does not work: ${errorMessage(error)}`
    const fix = 'give this user access to its socket'
    if (!runsDirectly)
      return [
        broken(
          'ENGINE',
          `the container ${failure}`,
          `start the engine and ${fix}; or run the worker with --no-containers`
        )
      ]
    const text = `containers run in bubblewrap, because the ${failure}`
    return [note('ENGINE', text, `nothing, unless apps need the internet: then ${fix}`), ...(await exposure(gpus))]
  }
}

/**
 * What other people's containers would get here.
 * @param engine undefined: containers run in bubblewrap
 */
async function exposure(gpus: readonly Gpu[], engine?: EngineInfo): Promise<readonly Finding[]> {
  return [await containerLimits(engine), ...containerGpus(gpus, engine)]
}

async function containerLimits(engine: EngineInfo | undefined): Promise<Finding> {
  const consent = 'a node here takes containers of other people only with --containers-of-others'
  if (engine === undefined) {
    if (!(await bubblewrapFeatures()).unshareNet)
      return note('EXPOSURE', `containers of other people are refused: ${NO_NETWORK_NAMESPACE.text}`)
    if (await canGetCgroups()) return ok('EXPOSURE', consent)
    const remedy = 'for enforced limits, start it from a login session of systemd on cgroup v2, or use Docker or Podman'
    return note('EXPOSURE', `${consent}; ${SAMPLED_LIMITS}`, remedy)
  }
  const isUnkillable = engine.name === 'podman' && process.platform !== 'linux'
  if (engine.limitsMemory && !isUnkillable) return ok('EXPOSURE', consent)
  const { text, remedy } = isUnkillable ? CONTAINERS_UNKILLABLE : ENGINE_WITHOUT_LIMITS
  return note('EXPOSURE', `this engine takes no containers of other people, even with consent: ${text}`, remedy)
}

function containerGpus(gpus: readonly Gpu[], engine: EngineInfo | undefined): readonly Finding[] {
  const devices = gpus.flatMap(({ access }) => access ?? [])
  if (devices.length === 0) return []
  const { obstacle, ownerOnly = false } = containerGpuLimits(devices, engine)
  if (obstacle !== undefined) return [note('GPU', `containers get no GPU here: ${obstacle}`)]
  return ownerOnly
    ? [note('GPU', `only your own jobs get a GPU here: ${GPUS_NEED_ENGINE.text}`, GPUS_NEED_ENGINE.remedy)]
    : []
}

function capacity({ cores, memoryMiB, memoryAvailableMiB, gpus }: Hardware): readonly Finding[] {
  const whole = Math.floor(os.totalmem() / 1024 / 1024)
  const limited = cores < os.cpus().length || memoryMiB < whole
  const has = `${cores} of ${os.cpus().length} cores, ${memoryMiB} of ${whole} MiB of memory`
  const driverless = !gpus.some(({ model }) => /nvidia/i.test(model)) && existsSync('/proc/driver/nvidia/version')
  return [
    limited
      ? note(
          'CAPACITY',
          `this process may use ${has}: limited by its cgroup or CPU affinity`,
          'if that is unintended, raise the limits of the container or service it runs in'
        )
      : ok('CAPACITY', has),
    memoryAvailableMiB < LOW_MEMORY_MIB
      ? warning(
          'MEMORY_LOW',
          `${memoryAvailableMiB} MiB of memory are free: apps will fail for lack of it`,
          'close other programs, or raise the memory limit'
        )
      : ok('MEMORY_FREE', `${memoryAvailableMiB} MiB of memory are free`),
    ...(driverless
      ? [
          warning(
            'GPU_DRIVER',
            'an NVIDIA driver is loaded, and "nvidia-smi" finds no GPU: none is offered',
            'run "nvidia-smi" to see why; after an update of the driver the machine needs a restart'
          )
        ]
      : []),
    ...gpus.map(gpu =>
      isLendable(gpu)
        ? ok('GPU', `${gpu.model}, ${gpu.vramMiB} MiB, driver ${gpu.driver ?? 'unknown'}`)
        : note('GPU', `${gpu.model} is not offered: ${gpu.unusable ?? 'it has no driver'}`)
    )
  ]
}
