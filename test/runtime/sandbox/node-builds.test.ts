import { execFileSync, spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { detectIsolation } from '../../../src/runtime/sandbox/isolation.ts'
import { folder } from '../../support/folder.ts'

const canRun = (await detectIsolation()) === 'namespaces' && spawnSync('cc', ['--version']).status === 0

/** Returns the isolation detected when `dir`/node is the Node executable. */
function isolationWith(dir: string, defines: readonly string[] = []): string {
  const script = `
    const { detectIsolation } = await import('./src/runtime/sandbox/isolation.ts')
    process.execPath = ${JSON.stringify(join(dir, 'node'))}
    Object.defineProperty(process, 'config', { value: { target_defaults: ${JSON.stringify({ defines })} } })
    process.stdout.write(await detectIsolation())`
  return execFileSync(process.execPath, ['--input-type=module', '-e', script], { encoding: 'utf8' })
}

describe.runIf(canRun)('the sandbox supports a Node build', () => {
  it('with an $ORIGIN rpath, as on conda', async () => {
    const cwd = await folder({
      'lib.c': 'int start() { return 0; }',
      'node.c': 'int start(); int main() { return start(); }'
    })
    execFileSync('cc', ['-shared', '-o', 'libnode.so', 'lib.c'], { cwd })
    execFileSync('cc', ['-o', 'node', 'node.c', '-L.', '-lnode', '-Wl,-rpath,$ORIGIN'], { cwd })
    expect(isolationWith(cwd)).toBe('namespaces')
  })

  it('with externalized builtins, as on Debian', async () => {
    const cwd = await folder({
      'acorn.js': '',
      'node.c': '#include <unistd.h>\nint main() { return access(SCRIPT, R_OK); }'
    })
    const script = join(cwd, 'acorn.js')
    execFileSync('cc', ['-o', 'node', 'node.c', `-DSCRIPT="${script}"`], { cwd })
    expect(isolationWith(cwd, [`NODE_SHARED_BUILTIN_ACORN_PATH=${script}`])).toBe('namespaces')
  })
})
