// Packages that a build takes from the caller's installation, because no index is known to have them.
import { chmod, copyFile, mkdir } from 'node:fs/promises'
import { basename, dirname, join, relative } from 'node:path'
import { isWithin } from '../../fs/entries.ts'
import type { PythonPackage, PythonPin } from '../../model/python-env.ts'
import type { OriginalPackage } from '../../protocol/commands.ts'
import { PackageFiles } from './package-files.ts'
import { isLocalBuild } from './pins.ts'

/** Most private packages, and most that exist only as source archives, are this small. */
const MAX_SMALL_PACKAGE_FILES = 100
const NATIVE_CODE = /\.(so(\.\d+)*|dylib)$/

/** Lists the files of the needed packages that have neither an index nor hashes, and are better sent than looked up. */
export async function listOriginals(
  packages: readonly PythonPackage[],
  needed: readonly PythonPin[]
): Promise<OriginalPackage[]> {
  const unbound = new Set(needed.flatMap(pin => (pin.index === undefined && pin.hashes === undefined ? pin.name : [])))
  const originals: OriginalPackage[] = []
  for (const entry of packages.filter(({ name }) => unbound.has(name))) {
    const isOnNoIndex = entry.isSystem || isLocalBuild(entry)
    if (!isOnNoIndex && (entry.digest === '' || entry.fileCount > MAX_SMALL_PACKAGE_FILES)) continue
    if (entry.isSystem && !['', 'any'].includes(entry.wheelPlatform)) continue
    const files = new PackageFiles()
    await files.addInstalled(entry)
    const isCompiled = files.entries.some(({ path }) => NATIVE_CODE.test(path))
    // a system's compiled package needs libraries that belong to its other packages
    if (entry.isSystem && (isCompiled || entry.modules.length === 0)) continue
    originals.push({ name: entry.name, site: entry.site, isCompiled, files: files.entries })
  }
  return originals
}

/**
 * Copies a package into a venv.
 * @param sources where this machine has each of the caller's files
 */
export async function installOriginal(
  { site: callerSite, files }: OriginalPackage,
  sources: ReadonlyMap<string, string>,
  { venv, site }: { readonly venv: string; readonly site: string }
): Promise<void> {
  for (const entry of files) {
    if (entry.kind !== 'file') continue
    const { path, mode } = entry
    const isScript = !isWithin(path, [callerSite])
    const target = isScript ? join(venv, 'bin', basename(path)) : join(site, relative(callerSite, path))
    await mkdir(dirname(target), { recursive: true })
    await copyFile(sources.get(path) ?? path, target)
    await chmod(target, mode)
  }
}
