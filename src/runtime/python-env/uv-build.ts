import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { LIMITS } from '../../model/limits.ts'
import type { PythonPin } from '../../model/python-env.ts'
import type { PythonRequest } from '../../protocol/commands.ts'
import { requiredPins } from './pins.ts'
import { probePython, type PythonToolOptions, runPythonTool } from './tools.ts'

interface Build extends PythonToolOptions {
  readonly uv: string
  readonly cacheDir: string
  /** an interpreter of the right version; without one, uv finds or downloads it */
  readonly base: string | undefined
}

/** Creates `venv` in the working directory, from the caller's indexes and the files in `archives`. */
export async function buildWithUv(request: PythonRequest, { uv, cacheDir, base, ...options }: Build): Promise<void> {
  const run = async (args: readonly string[], settings: NodeJS.ProcessEnv = {}): Promise<void> => {
    const env = { ...options.env, ...settings, UV_CACHE_DIR: cacheDir }
    await runPythonTool([uv, '--quiet', '--color=never', ...args], { ...options, env }, LIMITS.pythonBuildMs)
  }
  const write = async (file: string, pins: readonly PythonPin[]): Promise<void> =>
    await writeFile(join(options.cwd, file), pins.map(({ name, version }) => `${name}==${version}\n`).join(''))

  await run(['venv', '--no-project', '--python', base ?? request.interpreter, 'venv'])
  const python = join(options.cwd, 'venv/bin/python')
  const { platform, pipOptions } = await probePython(python, options)
  await write('requirements.txt', requiredPins(request, platform))
  const { url, extraUrls, findLinks, noIndex } = request.indexes
  const args = ['pip', 'install', '--python', python, '--compile-bytecode', '-r', 'requirements.txt']
  if (noIndex === true) args.push('--no-index')
  if (platform === request.platform) args.push('--no-deps')
  else {
    // uv adds this platform's dependencies. The false marker keeps it from looking up a copied package by name.
    const copied = request.copies.filter(({ origin }) => origin !== 'unowned')
    await write('constraints.txt', requiredPins(request, request.platform))
    await writeFile(
      join(options.cwd, 'overrides.txt'),
      copied.map(({ name }) => `${name}; os_name == "none"\n`)
    )
    args.push('--constraint', 'constraints.txt', '--override', 'overrides.txt')
  }
  const { UV_DEFAULT_INDEX, UV_INDEX_URL, UV_INDEX, UV_FIND_LINKS } = options.env
  // URLs may hold credentials, which other users could read in a command line
  await run(args, {
    UV_INDEX_URL: undefined,
    UV_DEFAULT_INDEX: url ?? UV_DEFAULT_INDEX ?? UV_INDEX_URL ?? pipOptions['index-url'],
    UV_INDEX: [...extraUrls, UV_INDEX].filter(Boolean).join(' ') || undefined,
    UV_FIND_LINKS: ['archives', ...findLinks, UV_FIND_LINKS].filter(Boolean).join(','),
    // versions are exact, so the next index is asked only for what an earlier one lacks
    UV_INDEX_STRATEGY: 'unsafe-first-match'
  })
}
