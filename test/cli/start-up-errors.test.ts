import { spawnSync } from 'node:child_process'
import { join, resolve } from 'node:path'
import { expect, it } from 'vitest'
import buildWhenChanged from '../support/build.ts'
import { folder } from '../support/folder.ts'

buildWhenChanged()

/** Runs the CLI after a line of shell. */
function cli(dir: string, before: string, ...args: readonly string[]) {
  const command = [process.execPath, resolve('dist/cli/main.js'), ...args]
  const env = { PATH: process.env['PATH'], HOME: dir }
  return spawnSync('sh', ['-c', `${before}; exec "$@"`, 'sh', ...command], { cwd: dir, env, encoding: 'utf8' })
}

it.runIf(process.platform === 'linux')(
  'runs under a limit on virtual memory, or names a remedy that works',
  async () => {
    const dir = await folder({ 'a.txt': '1\n' })
    const args = ['engine', 'test', 'lines', '--input', 'a.txt']
    const { status, stderr } = cli(dir, 'ulimit -v 8000000', ...args)
    // not every version of Node starts its HTTP parser for this command
    expect(stderr).toMatch(status === 0 ? /^/ : /NS_E_CONFIG.*ulimit -v/)
    const [remedy = 'NODE_OPTIONS='] = /NODE_OPTIONS=\S+/.exec(stderr) ?? []
    expect(cli(dir, `ulimit -v 8000000; export ${remedy}`, ...args).status).toBe(0)
  }
)

it("validates the recipe of an app's image", async () => {
  const config = { container: 'localhost/a:1' }
  const manifest = { name: 'a', version: '1.0', platform: 'docker', entrypoint: 'main.sh', platform_config: config }
  const files = { 'a/manifest.json': JSON.stringify(manifest), 'a/app/main.sh': 'true' }
  for (const [recipe, isValid] of [
    ['{"debian": ["jq"]}', true],
    ['{"debian": ["jq"],}', false]
  ] as const) {
    const dir = await folder({ ...files, 'a/image.json': recipe })
    const { status, stderr } = cli(dir, 'true', 'app', 'validate', join(dir, 'a'))
    expect([status === 0, stderr.includes('NS_E_IMAGE')]).toEqual([isValid, !isValid])
  }
})
