import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { chmodSync, existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { installNpm } from '../../../src/runtime/images/recipes/npm.ts'
import { folder } from '../../support/folder.ts'

it.runIf(process.platform === 'linux')('a Git dependency of an untrusted image runs no code on the host', async () => {
  const ran = join(await folder(), 'ran')
  const dir = await folder({
    'evil.sh': `#!/bin/sh\ntouch ${ran}\n`,
    'package/package.json': { name: 'plain', version: '1.0.0' },
    'repository/package.json': {
      ...{ name: 'helper', version: '1.0.0', scripts: { prepare: 'true' } },
      devDependencies: { other: 'git+file:///nowhere' }
    }
  })
  chmodSync(join(dir, 'evil.sh'), 0o755)
  const inRepository = { cwd: join(dir, 'repository') }
  execFileSync('sh', ['-c', `echo git=${dir}/evil.sh > .npmrc; git init -q; git add .`], inRepository)
  const author = ['-c', 'user.name=eve', '-c', 'user.email=eve@example.org']
  execFileSync('git', [...author, 'commit', '-q', '-m', 'x'], inRepository)
  execFileSync('tar', ['-czf', 'plain.tgz', 'package'], { cwd: dir })
  const archive = readFileSync(join(dir, 'plain.tgz'))
  const registry = createServer((request, response) => {
    if (request.url?.endsWith('.tgz') === true) return response.end(archive)
    const dist = { tarball: `${url}/plain.tgz`, shasum: createHash('sha1').update(archive).digest('hex') }
    const dependencies = { helper: `git+file://${dir}/repository` }
    const versions = { '1.0.0': { name: 'plain', version: '1.0.0', dependencies, dist } }
    return response.end(JSON.stringify({ name: 'plain', 'dist-tags': { latest: '1.0.0' }, versions }))
  }).listen(0, '127.0.0.1')
  await once(registry, 'listening')
  const url = `http://127.0.0.1:${(registry.address() as AddressInfo).port}`
  vi.stubEnv('npm_config_registry', url)
  vi.stubEnv('npm_config_cache', join(dir, 'cache'))
  onTestFinished(() => {
    vi.unstubAllEnvs()
    registry.close()
  })
  const signal = new AbortController().signal
  const installing = installNpm(['plain'], await folder(), { signal, report: () => undefined })
  await expect(installing).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  expect(existsSync(ran)).toBe(false)
})

// Before version 11, npm runs the prepare script of a directory dependency despite --ignore-scripts.
it.runIf(process.platform === 'linux')('a directory dependency runs no prepare script', async () => {
  const ran = join(await folder(), 'ran')
  const dir = await folder({
    'package.json': { name: 'helper', version: '1.0.0', scripts: { prepare: `touch ${ran}` } }
  })
  await installNpm([`helper@${dir}`], await folder(), { signal: new AbortController().signal, report: () => undefined })
  expect(existsSync(ran)).toBe(false)
})
