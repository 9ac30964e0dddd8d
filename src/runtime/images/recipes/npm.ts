import type { Tell } from './debian.ts'
import { runOrThrow } from './programs.ts'

/**
 * Packages may need others from repositories of Git. npm prepares those with a program that they may choose themselves,
 * also where it runs no scripts.
 */
const WITHOUT_GIT = { npm_config_allow_git: 'none', npm_config_git: '/bin/false' }

/**
 * Before version 11, npm runs the script `prepare` of a package that is a folder, whatever it is told. It obeys the
 * choice of a shell only where it links to that folder.
 */
const WITHOUT_SHELL = { npm_config_script_shell: '/bin/true', npm_config_install_links: 'false' }

/** Installs packages below a root folder, where Node finds them from everywhere. Their scripts do not run. */
export async function installNpm(
  packages: readonly string[],
  root: string,
  { signal, tell }: { readonly signal: AbortSignal; readonly tell: Tell }
): Promise<void> {
  tell(`getting ${packages.join(', ')}`)
  await runOrThrow('npm', ['install', '--no-audit', '--no-fund', '--ignore-scripts', '--prefix', root, ...packages], {
    signal,
    env: { ...WITHOUT_GIT, ...WITHOUT_SHELL },
    what: 'installing npm packages'
  })
}
