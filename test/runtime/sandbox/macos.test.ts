import { writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { afterEach, expect, test, vi } from 'vitest'
import { sandboxCommand } from '../../../src/runtime/sandbox/isolation.ts'
import { scratch } from '../support/tasks.ts'

const own = Object.getOwnPropertyDescriptor(process, 'platform') ?? {}
afterEach(() => {
  Object.defineProperty(process, 'platform', own)
  vi.unstubAllEnvs()
})

/** The command for a runner on a Mac whose `sandbox-exec` is this script. */
async function commandOnMac(script: string): Promise<readonly string[]> {
  const dir = scratch()
  writeFileSync(join(dir, 'sandbox-exec'), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  vi.stubEnv('PATH', `${dir}:${process.env['PATH'] ?? ''}`)
  Object.defineProperty(process, 'platform', { ...own, value: 'darwin' })
  const files = [join(dir, 'snapshot')]
  const { file, args } = await sandboxCommand({ kind: 'wasm-runner', isolation: 'process', files })
  return [file, ...args]
}

test('the macOS profile denies network, fork, exec, signals, writes and the home directory', async () => {
  const [file, option, profile = '', program] = await commandOnMac('shift 2; exec "$@"')
  expect([file, option, program]).toEqual(['sandbox-exec', '-p', process.execPath])
  for (const denied of ['network*', 'process-fork', 'process-exec*', 'signal (target others)', 'file-write*'])
    expect(profile).toContain(`(deny ${denied})`)
  expect(profile).toContain(`(deny file-read-data (subpath "${homedir()}"))`)
  expect(profile).toMatch(/\(allow file-read-data .*\/runner"\).*\/snapshot"\)\)$/)
})

test('falls back to the Node permission model if macOS rejects the profile', async () => {
  expect((await commandOnMac('exit 65'))[0]).toBe(process.execPath)
})
