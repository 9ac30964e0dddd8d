import { execFileSync } from 'node:child_process'
import { chmod, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { finishRoot } from '../../../src/runtime/images/recipes/root-filesystem.ts'
import { folder } from '../../support/folder.ts'

const { signal } = new AbortController()

describe.runIf(process.platform === 'linux')('the root file system of a built image', () => {
  it.each([
    ['split /usr', '', {}],
    ['merged /usr', 'usr/', {}],
    ['merged /usr and a package that predates it', 'usr/', { 'bin/old': '', 'lib64/old.so': '' }]
  ])('has sh, env, python and the loader path with %s', async (_, prefix, extra) => {
    const root = await folder({
      [`${prefix}bin/busybox`]: await readFile('/bin/busybox'),
      [`${prefix}lib64/ld-linux.so.2`]: 'loader',
      'usr/bin/python3': '#!/usr/bin/env sh\ncat /lib64/ld-linux.so.2',
      ...extra
    })
    for (const program of [`${prefix}bin/busybox`, 'usr/bin/python3']) await chmod(join(root, program), 0o755)
    await finishRoot(root, signal)
    const sandbox = ['--unshare-all', '--ro-bind', root, '/', '--proc', '/proc', '--setenv', 'PATH', '/usr/bin:/bin']
    expect(execFileSync('bwrap', [...sandbox, '/bin/sh', '-c', 'python']).toString()).toBe('loader')
  })

  it('is refused when its shell does not run', async () => {
    const root = await folder({ 'bin/busybox': '#!/bin/sh\nexit 1' })
    await chmod(join(root, 'bin/busybox'), 0o755)
    await expect(finishRoot(root, signal)).rejects.toMatchObject({ code: 'NS_E_IMAGE' })
  })
})
