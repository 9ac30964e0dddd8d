import { readlink } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { NightshiftError } from '../../../model/errors.ts'
import { runTool } from './programs.ts'
import { DEBIAN_PYTHON, PYTHON_VERSION, readRegularFile, type Recipe } from './recipe.ts'

export interface PythonChoice {
  /** such as "3.14" or "3.14.2"; undefined for the Python of the host's distribution */
  readonly version: string | undefined
  /** where the choice comes from, for messages */
  readonly source: string
}

/** Debian's Python and its modules, which no other Python can import. */
const DEBIAN_PYTHON_PACKAGE = /^python(3|-is-python3)/

/**
 * Chooses a recipe's Python: its `python_version`, Debian's if it names Debian's Python packages, the nearest
 * `.python-version`, or the `python3` on the PATH.
 * @throws NS_E_IMAGE for a `.python-version` that names no release of CPython
 */
export async function choosePython(recipe: Recipe, signal: AbortSignal): Promise<PythonChoice> {
  const { version, source } = await wantedPython(recipe, signal)
  const ofDebian = await readlink('/usr/bin/python3').catch(() => undefined)
  const isDebian = version === DEBIAN_PYTHON || ofDebian === `python${version ?? ''}`
  return { version: isDebian ? undefined : version, source }
}

async function wantedPython({ python_version, debian, dir }: Recipe, signal: AbortSignal): Promise<PythonChoice> {
  if (python_version !== undefined) return { version: python_version, source: 'python_version' }
  if (debian.some(name => DEBIAN_PYTHON_PACKAGE.test(name)))
    return { version: undefined, source: "the recipe's Debian packages" }
  return (await pinnedPython(dir)) ?? (await pythonOnPath(signal))
}

/** Reads the nearest `.python-version`, as pyenv and uv do. */
async function pinnedPython(dir: string): Promise<PythonChoice | undefined> {
  const file = join(dir, '.python-version')
  const text = await readRegularFile(file).catch(() => '')
  const lines = text.split('\n').map(line => line.trim())
  const name = lines.find(line => line !== '' && !line.startsWith('#'))
  if (name === undefined) return dir === dirname(dir) ? undefined : await pinnedPython(dirname(dir))
  if (name === 'system') return { version: undefined, source: file }
  const version = new RegExp(`^(?:c?python[@-]?)?(${PYTHON_VERSION})$`).exec(name)?.[1]
  if (version !== undefined) return { version, source: file }
  throw new NightshiftError('NS_E_IMAGE', `${file} names no release of CPython, so an image cannot follow it`, {
    remedy: 'add a version to the recipe\'s image.json, such as "python_version": "3.14"'
  })
}

async function pythonOnPath(signal: AbortSignal): Promise<PythonChoice> {
  // In another directory, a version manager's shim would obey files that nobody has approved.
  const { code, stdout } = await runTool('python3', ['-V'], { signal, cwd: '/' })
  const version = code === 0 ? /^Python (3\.\d+)/.exec(stdout)?.[1] : undefined
  return { version, source: version === undefined ? 'the default' : 'your python3' }
}
