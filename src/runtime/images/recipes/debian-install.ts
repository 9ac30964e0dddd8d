import { existsSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, writeFile } from 'node:fs/promises'
import { userInfo } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import type { Apt, BuildControl } from './debian.ts'
import { runOrThrow } from './programs.ts'
import { ignoreCodes } from '../../../util/fallible.ts'

// Installs packages as `apt-get install` does in a Dockerfile, through Debian's mmdebstrap.

/** Part of the layer's cache key: increment it when `installDebian` produces a different tree. */
export const INSTALL_VERSION = 1

/** The host's apt settings that the installation needs. They may hold credentials, so the image keeps none. */
const APT_SETTINGS = ['sources.list', 'sources.list.d', 'preferences', 'preferences.d', 'auth.conf', 'auth.conf.d'].map(
  name => `/etc/apt/${name}`
)
const PROXY_SETTINGS = '/etc/apt/apt.conf.d/99nightshift'
const HOST_FILES = [...APT_SETTINGS, PROXY_SETTINGS, '/etc/resolv.conf', '/etc/hostname']
/** What Debian's slim images leave out too. */
const DPKG_OPTIONS = [
  ...['doc/*', 'info/*', 'man/*.gz', 'locale/*.mo'].map(pattern => `path-exclude=/usr/share/${pattern}`),
  'path-include=/usr/share/doc/*/copyright',
  'force-unsafe-io'
]

interface InstallOptions extends BuildControl {
  readonly apt: Apt
}

/**
 * Installs the essential packages and `names`, with their maintainer scripts, from the host's package sources.
 * @param work an empty directory
 * @returns the path of the root file system's tar
 * @throws NS_E_IMAGE
 */
export async function installDebian(
  names: readonly string[],
  work: string,
  { apt, signal, report }: InstallOptions
): Promise<string> {
  await requireTools()
  await stageAptState(join(work, 'apt'), await apt.freshLists(names), signal)
  report('installing Debian packages')
  await runOrThrow(
    'mmdebstrap',
    [
      ...['--mode=unshare', '--variant=essential', '--format=tar', '--skip=update,output/dev'],
      ...names.map(name => `--include=${name}`),
      ...DPKG_OPTIONS.map(option => `--dpkgopt=${option}`),
      // The namespace's users cannot read the cache directory, so mmdebstrap streams the files in.
      '--setup-hook=sync-in apt /',
      `--customize-hook=cd "$1" && rm -rf ${HOST_FILES.map(path => `.${path}`).join(' ')}`,
      // no suite, and no mirror but the staged ones
      ...['', 'root.tar', 'no-mirror.list']
    ],
    {
      signal,
      cwd: work,
      // /tmp is often small, or private to the user
      env: { TMPDIR: '/var/tmp' },
      what: 'installing Debian packages',
      onLine: line => {
        const step = /^I: ((?:downloading|extracting|installing) .*?)\.*$/.exec(line)?.[1]
        if (step !== undefined) report(step)
      }
    }
  )
  return join(work, 'root.tar')
}

async function requireTools(): Promise<void> {
  const isRoot = process.getuid?.() === 0
  const dirs = (process.env['PATH'] ?? '').split(delimiter)
  const missing = ['mmdebstrap', ...(isRoot ? [] : ['newuidmap'])].filter(
    name => !dirs.some(dir => existsSync(join(dir, name)))
  )
  if (missing.length > 0)
    throw new NightshiftError('NS_E_IMAGE', `"install": "full" needs ${missing.join(' and ')} on this machine`, {
      remedy: 'run "sudo apt-get install mmdebstrap uidmap"; only the machine that builds the image needs them'
    })
  if (isRoot) return
  const { username } = userInfo()
  for (const file of ['/etc/subuid', '/etc/subgid']) {
    const lines = (await readFile(file, 'utf8').catch(() => '')).split('\n')
    if (!lines.some(line => line.startsWith(`${username}:`)))
      throw new NightshiftError('NS_E_IMAGE', `"install": "full" needs a range of ids for ${username} in ${file}`, {
        remedy:
          `run "sudo usermod --add-subuids 1000000-1065535 --add-subgids 1000000-1065535 ${username}", ` +
          'with a range that nobody else has there'
      })
  }
}

/** Copies the sources and their verified indexes. mmdebstrap's own update would fail on any unreachable source. */
async function stageAptState(stage: string, lists: string, signal: AbortSignal): Promise<void> {
  const stagedLists = join(stage, 'var/lib/apt/lists')
  for (const dir of [stagedLists, join(stage, dirname(PROXY_SETTINGS))]) await mkdir(dir, { recursive: true })
  for (const name of await readdir(lists))
    if (/Release(\.gpg)?$|_Packages(\.\w+)?$/.test(name))
      await cp(join(lists, name), join(stagedLists, name), { dereference: true })
  // Most of these are absent, and only root can read apt's credentials.
  for (const path of APT_SETTINGS)
    await cp(path, join(stage, path), { recursive: true, dereference: true }).catch(ignoreCodes('ENOENT', 'EACCES'))
  const settings = await runOrThrow('apt-config', ['dump', 'Acquire::http', 'Acquire::https'], {
    signal,
    what: "reading apt's settings"
  })
  await writeFile(join(stage, PROXY_SETTINGS), `${settings}\n`)
  await writeFile(join(stage, '..', 'no-mirror.list'), '# see sources.list.d\n')
  // the modes of these directories become the image's
  await runOrThrow('chmod', ['-R', 'a+rX,go-w', stage], { signal, what: "copying apt's settings" })
}
