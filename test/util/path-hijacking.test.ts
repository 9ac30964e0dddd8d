import { spawnSync } from 'node:child_process'
import { chmodSync, readdirSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { expect, test } from 'vitest'
import { folder } from '../support/folder.ts'
import buildWhenChanged from '../support/build.ts'

buildWhenChanged()

test.runIf(process.platform === 'linux')('runs no program from the working directory when PATH is unset', async () => {
  const [ran, doomed] = [await folder(), await folder({ file: '' })]
  const cwd = await folder({ bwrap: `#!/bin/sh\n: > ${ran}/bwrap`, rm: `#!/bin/sh\n: > ${ran}/rm` })
  for (const name of readdirSync(cwd)) chmodSync(join(cwd, name), 0o755)
  const script = `
    await (await import('${resolve('src/runtime/sandbox/isolation.ts')}')).detectIsolation()
    await (await import('${resolve('src/fs/remove-tree.ts')}')).removeTree('${doomed}')`
  const args = ['--input-type=module', '-e', script]
  expect(spawnSync(process.execPath, args, { cwd, env: {} }).status).toBe(0)
  expect(readdirSync(ran)).toEqual([])
})

test.runIf(process.platform === 'linux').each(['/usr/bin:/bin:', '.:/usr/bin:/bin', 'bin:/usr/bin:/bin', ''])(
  'runs no program from the working directory when PATH is "%s"',
  async PATH => {
    const [ran, HOME] = [await folder(), await folder()]
    const program = `#!/bin/sh\n: > ${ran}/nvidia-smi`
    const programs = { 'nvidia-smi': program, 'bin/nvidia-smi': program }
    const cwd = await folder(programs)
    for (const name of Object.keys(programs)) chmodSync(join(cwd, name), 0o755)
    const { stdout } = spawnSync(process.execPath, [resolve('dist/cli/main.js'), 'doctor', '--no-self-tests'], {
      cwd,
      env: { PATH, HOME, DOCKER_HOST: 'none' }
    })
    expect(String(stdout)).toContain('this machine')
    expect(readdirSync(ran)).toEqual([])
  }
)
