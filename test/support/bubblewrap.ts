import { execFileSync } from 'node:child_process'
import { chmod, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { folder } from './folder.ts'

/** `old` imitates Ubuntu 22.04 (bubblewrap 0.6), `oldest` RHEL 8 (0.4), `denied` Ubuntu 24.04 without a profile. */
export type BubblewrapKind = 'normal' | 'old' | 'oldest' | 'denied'

export const DENIED_MESSAGE = 'bwrap: setting up uid map: Permission denied'

/** Options that were added after 0.6.1. */
const NEWER_OPTIONS = [
  ...['--size', '--disable-userns', '--assert-userns-disabled', '--argv0', '--bind-fd', '--ro-bind-fd'],
  ...['--overlay-src', '--overlay', '--tmp-overlay', '--ro-overlay', '--level-prefix']
]

/** A PATH whose `bwrap` behaves like that kind, for any user. It lasts until the end of the test file. */
export async function pathWithBubblewrap(kind: BubblewrapKind, path = process.env['PATH'] ?? ''): Promise<string> {
  if (kind === 'normal') return path
  if (kind === 'old') return await pathWithoutOptions(NEWER_OPTIONS, path)
  if (kind === 'oldest') return await pathWithoutOptions([...NEWER_OPTIONS, '--clearenv', '--perms', '--chmod'], path)
  const unshare = 'unshare: write failed /proc/self/uid_map: Operation not permitted'
  return await pathWith(
    { bwrap: `echo '${DENIED_MESSAGE}' >&2; exit 1`, unshare: `echo '${unshare}' >&2; exit 1` },
    path
  )
}

/** A PATH whose `bwrap` rejects these options and passes everything else to the real one. */
export async function pathWithoutOptions(
  options: readonly string[],
  path = process.env['PATH'] ?? ''
): Promise<string> {
  const real = execFileSync('/bin/sh', ['-c', 'command -v bwrap'], { encoding: 'utf8' }).trim()
  const bwrap = `
for arg; do
  case $arg in
    --) break;;
    --version) echo 'bubblewrap 0.6.1'; exit;;
    ${options.join('|')}) echo "bwrap: Unknown option $arg" >&2; exit 1;;
  esac
done
exec '${real}' "$@"`
  return await pathWith({ bwrap }, path)
}

async function pathWith(scripts: Readonly<Record<string, string>>, path: string): Promise<string> {
  const dir = await folder()
  await chmod(dir, 0o755)
  for (const [name, script] of Object.entries(scripts)) {
    await writeFile(join(dir, name), `#!/bin/sh\n${script}\n`)
    await chmod(join(dir, name), 0o755)
  }
  return `${dir}:${path}`
}
