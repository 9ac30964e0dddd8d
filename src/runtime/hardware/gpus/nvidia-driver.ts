import { existsSync } from 'node:fs'
import { realpath } from 'node:fs/promises'
import { basename, delimiter, dirname, isAbsolute, join } from 'node:path'
import type { GpuAccess } from '../../../model/gpu.ts'
import { raceTimeout } from '../../../util/deadline.ts'
import type { CdiDevice } from './cdi.ts'
import { entriesOrNone, inGpuRoot } from './host-files.ts'
import { runFile } from '../../../util/run-file.ts'

type DriverFiles = GpuAccess['driverFiles']

/** Without persistence mode, each call of nvidia-smi initializes every GPU, which takes seconds each. */
export const TOOL_TIMEOUT_MS = 45_000

/** These must match the kernel module, unlike the CUDA toolkit's libraries, which an app brings. */
const DRIVER_LIBRARY = /^lib(cuda|cudadebugger|nvcuvid|nvoptix|dxcore|nvidia-(?!container|gtk)[\w-]+)\.so/
/** WSL's libcuda loads the Windows driver from here. */
const WSL_DRIVER_STORE = '/usr/lib/wsl/drivers'

/** Empty if the tool is missing or fails; undefined if it hangs, which says nothing about the machine's GPUs. */
export async function driverToolOutput(program: string, args: readonly string[]): Promise<string | undefined> {
  const running = runFile(program, args, { maxBuffer: 16 * 1024 * 1024 })
  const output = running.then(({ stdout }) => stdout).catch(() => '')
  // not execFile's timeout, which waits for an exit that a process stuck in the driver never makes
  const answer = await raceTimeout<string | undefined>(output, TOOL_TIMEOUT_MS, undefined)
  if (answer === undefined) running.child.kill('SIGKILL')
  return answer
}

/**
 * The libraries and programs that a specification mounts. Its hooks would add symlinks to the container's root, which
 * is read-only here, so each library is listed under those names too. Undefined if a driver update has outdated it.
 */
export async function driverFromCdi({ mounts, hooks }: CdiDevice): Promise<DriverFiles | undefined> {
  const files: Record<string, string> = {}
  const listings = new Map<string, string[]>()
  for (const { hostPath, containerPath } of mounts) {
    const name = basename(containerPath)
    const source = await resolved(hostPath)
    if (basename(dirname(containerPath)) === 'bin' && source !== undefined) files[`bin/${name}`] = source
    const stem = /^lib.+\.so(?=[.\d]*$)/.exec(name)?.[0]
    if (stem === undefined) continue
    if (source === undefined) return undefined
    files[`lib/${name}`] = source
    // ldconfig has put a symlink with the soname next to it
    const directory = dirname(hostPath)
    const siblings = listings.get(directory) ?? (await entriesOrNone(directory))
    listings.set(directory, siblings)
    for (const alias of siblings)
      if (alias.startsWith(stem) && (await resolved(join(directory, alias))) === source) files[`lib/${alias}`] = source
  }
  for (const link of hooks.flatMap(({ args = [] }) => (args.includes('create-symlinks') ? args : []))) {
    const [target = '', name] = link.split('::').map(path => `lib/${basename(path)}`)
    const source = files[target]
    if (source !== undefined && name !== undefined) files[name] = source
  }
  return 'lib/libcuda.so.1' in files ? files : undefined
}

/** The driver as the dynamic linker finds it, for machines without a usable specification. */
export async function driverFromLinkerCache(): Promise<DriverFiles> {
  const files: Record<string, string> = {}
  const listing = (await driverToolOutput(inGpuRoot('/sbin/ldconfig'), ['-p'])) ?? ''
  const cached = Array.from(listing.matchAll(/^\s+(\S+) \([^)]*64[^)]*\) => (.+)$/gm), ([, name = '', path = '']) => ({
    name,
    path
  }))
  const hasDriver = cached.some(({ name, path }) => name === 'libcuda.so.1' && !path.includes('/stubs/'))
  for (const { name, path } of hasDriver ? cached : await librariesOnSearchPath()) {
    const source = DRIVER_LIBRARY.test(name) && !path.includes('/stubs/') ? await resolved(path) : undefined
    if (source !== undefined) files[`lib/${name}`] ??= source
  }
  const smi = directoriesIn('PATH')
    .map(directory => join(directory, 'nvidia-smi'))
    .find(existsSync)
  if (smi !== undefined) files['bin/nvidia-smi'] = smi
  if (existsSync(WSL_DRIVER_STORE)) files[WSL_DRIVER_STORE] = WSL_DRIVER_STORE
  return files
}

/** Some clusters mount the driver into a pod without updating the linker's cache. */
async function librariesOnSearchPath(): Promise<{ name: string; path: string }[]> {
  const listings = directoriesIn('LD_LIBRARY_PATH').map(async directory =>
    (await entriesOrNone(directory)).map(name => ({ name, path: join(directory, name) }))
  )
  return (await Promise.all(listings)).flat()
}

function directoriesIn(variable: string): string[] {
  return (process.env[variable] ?? '').split(delimiter).filter(isAbsolute)
}

async function resolved(path: string): Promise<string | undefined> {
  return await realpath(path).catch(() => undefined)
}
