import { createRequire } from 'node:module'

/** The part of `pyodide-lock.json` that is used here. Packages are keyed by their normalized names. */
export interface PyodideLock {
  readonly info: { readonly python: string; readonly abi_version: string }
  readonly packages: Readonly<
    Record<string, { readonly file_name: string; readonly sha256: string; readonly depends: readonly string[] }>
  >
}

/** The interpreter that `python-wasm` apps run in, and the wheels that Pyodide builds for it. */
export interface PyodideDistribution {
  /** e.g. `3.14` */
  readonly python: string
  /** platform tag of its wheels */
  readonly platform: string
  /** where the wheels are; ends with a slash */
  readonly url: string
  readonly wheels: ReadonlyMap<string, PyodideWheel>
}

interface PyodideWheel {
  readonly file: string
  readonly sha256: string
  /** normalized names; may include packages that the wheel's own metadata omits */
  readonly depends: readonly string[]
}

const require = createRequire(import.meta.url)

export function pyodideDistribution(
  { info, packages }: PyodideLock = require('pyodide/pyodide-lock.json') as PyodideLock
): PyodideDistribution {
  const { version } = require('pyodide/package.json') as { version: string }
  const mirror = process.env.NIGHTSHIFT_PYODIDE_URL ?? ''
  const url = mirror === '' ? `https://cdn.jsdelivr.net/pyodide/v${version}/full/` : mirror.replace(/\/?$/, '/')
  // the other files are test suites, and shared libraries that only Pyodide's own loader installs
  const isWheel = (name: string): boolean => packages[name]?.file_name.endsWith('.whl') === true
  const wheels = new Map<string, PyodideWheel>()
  for (const [name, { file_name: file, sha256, depends: named }] of Object.entries(packages)) {
    const depends = named.map(normalizedName)
    if ([name, ...depends].every(isWheel)) wheels.set(name, { file, sha256, depends })
  }
  return {
    python: info.python.split('.').slice(0, 2).join('.'),
    platform: `pyemscripten_${info.abi_version}_wasm32`,
    url,
    wheels
  }
}

/** A package name as PEP 503 normalizes it. */
export function normalizedName(name: string): string {
  return name.toLowerCase().replaceAll(/[-_.]+/g, '-')
}
