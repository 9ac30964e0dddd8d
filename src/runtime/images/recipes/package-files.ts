import { createReadStream, createWriteStream } from 'node:fs'
import { copyFile, mkdir, readdir, rm } from 'node:fs/promises'
import { basename, dirname, join, relative, resolve, sep } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { createGunzip } from 'node:zlib'
import picomatch from 'picomatch'
import { NightshiftError } from '../../../model/errors.ts'
import { checkRelativePath } from '../../../model/paths.ts'
import type { Apt, BuildControl } from './debian.ts'
import { runOrThrow } from './programs.ts'
import type { BuildPython } from './python.ts'
import type { PackageFile } from './recipe.ts'

interface Sources extends BuildControl {
  readonly apt: Apt
  /** called only for files from PyPI */
  readonly python: () => Promise<BuildPython>
}

/**
 * Extracts files from packages into `target`, downloading each package once.
 * @param work an empty private directory
 */
export async function placePackageFiles(
  files: readonly PackageFile[],
  target: string,
  work: string,
  sources: Sources
): Promise<void> {
  for (const [i, from] of [...new Set(files.map(file => file.from))].entries()) {
    sources.report(`getting ${from.slice(from.indexOf(':') + 1)}`)
    const dir = resolve(work, String(i))
    await fetchPackage(from, dir, sources)
    for (const file of files.filter(file => file.from === from)) await place(file, dir, target, sources.signal)
  }
}

async function fetchPackage(from: string, dir: string, { apt, python, signal, report }: Sources): Promise<void> {
  const [kind = '', name = ''] = [from.slice(0, from.indexOf(':')), from.slice(from.indexOf(':') + 1)]
  await mkdir(dir, { recursive: true })
  if (kind === 'debian') {
    await apt.unpack([name], dir, { alone: true })
    return
  }
  const packed = `${dir}.packed`
  if (kind === 'npm') {
    await mkdir(packed, { recursive: true })
    await runOrThrow('npm', ['pack', '--silent', '--ignore-scripts', '--pack-destination', packed, name], {
      signal,
      // npm loads config from any ancestor project, and another user could plant one in /tmp.
      cwd: '/',
      what: `getting ${name}`
    })
    const [archive = ''] = await readdir(packed)
    await unpackArchive(join(packed, archive), dir, signal)
    return
  }
  const file = await (await python()).download(name, packed, signal, kind === 'pypi-source')
  report(`unpacking ${name}`)
  if (file.endsWith('.whl') || file.endsWith('.zip'))
    await (await python()).run(['-m', 'zipfile', '-e', file, dir], { signal, what: `unpacking ${name}` })
  else await unpackArchive(file, dir, signal)
}

async function unpackArchive(archive: string, dir: string, signal: AbortSignal): Promise<void> {
  await mkdir(dir, { recursive: true })
  await runOrThrow('tar', ['-C', dir, '--no-same-owner', '-xf', archive], {
    signal,
    what: `unpacking ${basename(archive)}`
  })
}

async function place({ from, path, to }: PackageFile, dir: string, target: string, signal: AbortSignal): Promise<void> {
  const [outer = '', inner] = path.split('!')
  const found = await matching(dir, outer)
  if (found.length === 0) throw new NightshiftError('NS_E_IMAGE', `${from} has no file ${outer}`)
  if (inner !== undefined) {
    const unpacked = `${dir}.inner`
    await unpackArchive(found[0] as string, unpacked, signal)
    await place({ from, path: inner, to }, unpacked, target, signal)
    await rm(unpacked, { recursive: true })
    return
  }
  for (const file of found) {
    const name = checkRelativePath((to.endsWith('/') ? `${to}${basename(file)}` : to).replace(/^\//, ''))
    const place = join(target, name)
    await mkdir(dirname(place), { recursive: true })
    if (file.endsWith('.gz') && !name.endsWith('.gz'))
      await pipeline(createReadStream(file), createGunzip(), createWriteStream(place))
    else await copyFile(file, place)
  }
}

async function matching(dir: string, pattern: string): Promise<readonly string[]> {
  const isMatch = picomatch(pattern)
  const entries = await readdir(dir, { recursive: true, withFileTypes: true })
  return entries
    .filter(entry => entry.isFile())
    .map(entry => join(entry.parentPath, entry.name))
    .filter(file => isMatch(relative(dir, file).split(sep).join('/')))
    .sort()
}
