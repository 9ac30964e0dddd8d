import { execFileSync } from 'node:child_process'
import { chmod, chown, mkdir, readdir, stat, symlink, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { removeDirectory, removeTree } from '../../src/fs/remove-tree.ts'
import { folder } from '../support/folder.ts'

it('removes a tree without following symlinks', async () => {
  const dir = await folder({ 'gone/a/b/file': '', 'gone/file': '', 'kept/file': '' })
  for (const link of ['gone/a/link', 'link']) await symlink(join(dir, 'kept'), join(dir, link))
  for (const name of ['gone', 'link', 'missing']) await removeDirectory(join(dir, name))
  expect((await readdir(dir, { recursive: true })).sort()).toEqual(['kept', join('kept', 'file')])
})

it.runIf(process.platform === 'linux')(
  'removes a read-only directory whose escaped path is a megabyte long',
  async () => {
    const dir = await folder()
    // Root ignores directory permissions.
    const user = process.getuid?.() === 0 ? 65534 : undefined
    if (user !== undefined) await chown(dir, user, user)
    const script = `
    const { removeTree } = await import('${resolve('src/fs/remove-tree.ts')}')
    const fs = await import('node:fs')
    if (process.getuid() === 0) process.setuid(${user})
    process.chdir('${dir}')
    for (const name of ['app', ...Array(1100).fill('\\x01'.repeat(255))]) fs.mkdirSync(name), process.chdir(name)
    fs.writeFileSync('file', '')
    fs.chmodSync('.', 0o500)
    await removeTree('${dir}/app')`
    execFileSync(process.execPath, ['--input-type=module', '-e', script])
    expect(await readdir(dir)).toEqual([])
  }
)

it.runIf(process.platform === 'linux')(
  'falls back when rm fails, without changing the mode of symlink targets',
  async () => {
    const dir = await folder({ [`gone/${'a/'.repeat(40)}file`]: '', 'kept/file': '' })
    const programs = await folder({ rm: '#!/bin/sh\necho "rm: x: Permission denied" >&2; exit 1' })
    await chmod(join(programs, 'rm'), 0o755)
    vi.stubEnv('PATH', programs)
    onTestFinished(() => void vi.unstubAllEnvs())
    await chmod(join(dir, 'kept/file'), 0o444)
    for (const link of ['gone/a/link', 'link']) await symlink(join(dir, 'kept'), join(dir, link))
    const noText = Buffer.concat([Buffer.from(`${dir}/gone/`), Buffer.of(0xff)])
    await mkdir(noText)
    await writeFile(Buffer.concat([noText, Buffer.from('/file')]), '')
    for (const name of ['link', 'gone', 'missing']) await removeTree(join(dir, name))
    expect(await readdir(dir)).toEqual(['kept'])
    expect((await stat(join(dir, 'kept/file'))).mode & 0o777).toBe(0o444)
  }
)
