import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync, symlinkSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { ImageBuilder } from '../../../src/runtime/images/recipes/image-builder.ts'
import { installNpm } from '../../../src/runtime/images/recipes/npm.ts'
import { folder } from '../../support/folder.ts'

const FILES = [{ from: 'npm:plain@1.0.0', path: 'package/data.txt', to: 'data.txt' }]
const OPTIONS = { signal: new AbortController().signal, report: () => undefined }

/** Starts a registry with one package containing `text`. Returns its URL. */
async function registryWith(text: string): Promise<string> {
  const manifest = { name: 'plain', version: '1.0.0' }
  const dir = await folder({ 'package/package.json': manifest, 'package/data.txt': text })
  const archive = execFileSync('tar', ['-czf', '-', 'package'], { cwd: dir })
  const server = createServer((request, response) => {
    if (request.url?.endsWith('.tgz') === true) return response.end(archive)
    const versions = { '1.0.0': { ...manifest, dist: { tarball: `${url}/plain.tgz` } } }
    return response.end(JSON.stringify({ name: 'plain', versions }))
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  onTestFinished(() => void server.close())
  return url
}

/** Creates a /tmp-like directory with files planted by another user, and configures a registry in ~/.npmrc. */
async function sharedFolder(theirs: Parameters<typeof folder>[0]): Promise<string> {
  const home = await folder({ '.npmrc': `registry=${await registryWith('right')}` })
  for (const name of Object.keys(process.env)) if (/^npm_|_proxy$/i.test(name)) vi.stubEnv(name, undefined)
  vi.stubEnv('HOME', home)
  onTestFinished(() => void vi.unstubAllEnvs())
  return await folder(theirs)
}

describe.runIf(process.platform === 'linux')('files extracted from packages', () => {
  it('are not staged next to the target, where another user could plant a symlink', async () => {
    const shared = await sharedFolder({ 'new.packages/theirs': '' })
    const elsewhere = await folder()
    symlinkSync(elsewhere, join(shared, 'new.packages/0'))
    await new ImageBuilder({ ...OPTIONS, cacheDir: await folder() }).placeFiles(FILES, join(shared, 'new'))
    expect(readdirSync(elsewhere)).toEqual([])
    expect(readFileSync(join(shared, 'new/data.txt'), 'utf8')).toBe('right')
  })

  it('are fetched ignoring any .npmrc above the cache', async () => {
    const shared = await sharedFolder({
      'package.json': { workspaces: ['**'] },
      '.npmrc': `registry=${await registryWith('wrong')}`
    })
    await new ImageBuilder({ ...OPTIONS, cacheDir: join(shared, 'cache') }).placeFiles(FILES, join(shared, 'new'))
    await installNpm(['plain@1.0.0'], join(shared, 'root'), OPTIONS)
    for (const path of ['new/data.txt', 'root/node_modules/plain/data.txt'])
      expect(readFileSync(join(shared, path), 'utf8')).toBe('right')
  })
})
