import type { BuildControl } from './debian.ts'
import { runOrThrow } from './programs.ts'

/** Blocks git dependencies, whose preparation can execute arbitrary code even with --ignore-scripts. */
const WITHOUT_GIT = { npm_config_allow_git: 'none', npm_config_git: '/bin/false' }

/**
 * npm before 11 runs a directory dependency's `prepare` script despite --ignore-scripts. A no-op script shell prevents
 * that, but applies only if the directory is symlinked.
 */
const WITHOUT_SHELL = { npm_config_script_shell: '/bin/true', npm_config_install_links: 'false' }

/** Installs packages at the image root, so Node resolves them from any directory. Lifecycle scripts do not run. */
export async function installNpm(
  packages: readonly string[],
  root: string,
  { signal, report }: BuildControl
): Promise<void> {
  report(`getting ${packages.join(', ')}`)
  await runOrThrow('npm', ['install', '--no-audit', '--no-fund', '--ignore-scripts', '--prefix', root, ...packages], {
    signal,
    env: { ...WITHOUT_GIT, ...WITHOUT_SHELL },
    what: 'installing npm packages'
  })
}
