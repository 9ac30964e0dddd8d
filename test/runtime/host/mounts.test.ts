import { chmod, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { folder } from '../../support/folder.ts'
import { hostTask, run } from '../support/tasks.ts'

describe.runIf(process.platform === 'linux')('an app that requires a host program', () => {
  afterEach(() => {
    vi.unstubAllEnvs()
  })

  /** Creates a directory with `files`, and a program and library under `installation`. */
  async function machine(installation: string, ...files: readonly string[]): Promise<string> {
    const program = `${installation}/bin/greet`
    const dir = await folder({
      [program]: '#!/bin/sh\necho hello\n',
      ...Object.fromEntries([`${installation}/lib/part`, ...files].map(path => [path, `${path}\n`]))
    })
    await chmod(join(dir, program), 0o755)
    return dir
  }

  /** Returns the program's output and the files that the app can read by any path. */
  async function seenIn(dir: string, bin: string): Promise<readonly string[]> {
    vi.stubEnv('PATH', `${join(dir, bin)}:${process.env['PATH'] ?? ''}`)
    vi.stubEnv('HOME', join(dir, 'home'))
    const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: await folder() })
    try {
      const script = `greet; find ${dir} -type f ! -name greet -exec cat {} + | sort -u`
      const task = hostTask(script, { host: { programs: ['greet'], pythonModules: [], network: 'none' } })
      return (await run(executor, task)).outcome.logs.stdout.trim().split('\n')
    } finally {
      await executor.close()
    }
  }

  test('finds its libraries when PATH holds only a symlink to it', async () => {
    const dir = await machine('conda', 'home/bin/private')
    await writeFile(join(dir, 'conda/bin/greet'), '#!/bin/sh\nls "$(dirname "$(readlink -f "$0")")/../lib"\n')
    await symlink('../../conda/bin/greet', join(dir, 'home/bin/greet'))
    expect(await seenIn(dir, 'home/bin')).toEqual(['part', 'conda/lib/part'])
  })

  test.each([
    ['disk', 'disk/.ssh/id', 'home/bin'],
    ['disk/.local', 'disk/.local/state/history', 'home/.local/bin']
  ])('cannot read a symlinked home directory: %s', async (installation, secret, bin) => {
    const dir = await machine(installation, secret)
    await symlink('disk', join(dir, 'home'))
    expect(await seenIn(dir, bin)).toEqual(['hello'])
  })

  test.each([
    ['.local', 'disk'],
    ['.config', 'disk/settings']
  ])('cannot read the symlink target of %s', async (name, place) => {
    const dir = await machine('disk', `${place}/keys`, 'home/notes')
    await symlink(join(dir, place), join(dir, 'home', name))
    expect(await seenIn(dir, 'disk/bin')).toEqual(['hello'])
  })

  test.each(['DATA', 'CONFIG', 'CLUSTER', 'CACHE'])(
    'sees a symlinked installation, but not NIGHTSHIFT_%s inside it',
    async name => {
      const dir = await machine('disk/tools', 'disk/tools/own/api.json')
      await symlink('disk', join(dir, 'home'))
      vi.stubEnv(`NIGHTSHIFT_${name}`, join(dir, 'home/tools/own'))
      expect(await seenIn(dir, 'home/tools/bin')).toEqual(['hello', 'disk/tools/lib/part'])
    }
  )
})

test.runIf(process.platform === 'linux')('a host app cannot list kernel keyrings', async () => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1, scratchDir: await folder() })
  onTestFinished(async () => await executor.close())
  const { outcome } = await run(executor, hostTask('[ -f /proc/keys ] || echo covered'))
  expect(outcome.logs.stdout).toBe('covered\n')
})
