// This row needs the package index, so it runs outside the network namespaces of the others.
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempDisposableSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

const REQUIREMENTS: Readonly<Record<string, readonly string[]>> = {
  small: ['tabulate'],
  large: ['numpy', 'pandas', 'scipy']
}
const MANIFEST = {
  name: 'packages',
  version: '1.0',
  platform: 'docker',
  platform_config: { container: 'localhost/packages:1' }
}
const BUILD = `${process.execPath} ${resolve('dist/cli/main.js')} image build . --out image.tar`
const PIP = `python3 -m pip install -q --no-cache-dir --disable-pip-version-check --target site -r requirements.txt
  tar -czf site.tar.gz site`

/** Builds an image with new packages, once its Python is in the cache. Returns seconds. */
export function timeImageBuild(size: string): {
  readonly input: string
  readonly ours: number
  readonly theirs: number
} {
  using temporary = mkdtempDisposableSync(join(tmpdir(), 'nightshift-bench-'))
  const cwd = join(temporary.path, 'packages')
  mkdirSync(join(cwd, 'app'), { recursive: true })
  writeFileSync(join(cwd, 'app/main.py'), 'print(1)\n')
  writeFileSync(join(cwd, 'manifest.json'), JSON.stringify(MANIFEST))
  const env = { ...process.env, NIGHTSHIFT_CACHE: join(temporary.path, 'cache'), NIGHTSHIFT_TRUSTED_FOLDERS: cwd }
  const time = (script: string, packages: readonly string[]): number => {
    writeFileSync(join(cwd, 'requirements.txt'), packages.join('\n'))
    const start = performance.now()
    execFileSync('sh', ['-ec', script], { cwd, env, stdio: 'pipe' })
    return (performance.now() - start) / 1000
  }
  const packages = REQUIREMENTS[size] ?? []
  time(BUILD, ['six'])
  return { input: packages.join(', '), ours: time(BUILD, packages), theirs: time(PIP, packages) }
}
