import { chmodSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { installPart } from '../../../src/data/engines/optional-dependencies.ts'
import { installNpm } from '../../../src/runtime/images/recipes/npm.ts'
import { folder } from '../../support/folder.ts'

test.runIf(process.platform === 'linux')('npm does not use the compile cache in /tmp', async () => {
  const dir = await folder({ npm: '#!/bin/sh\necho "$NODE_DISABLE_COMPILE_CACHE" >> "$0.told"' })
  chmodSync(join(dir, 'npm'), 0o755)
  vi.stubEnv('PATH', `${dir}:${process.env['PATH'] ?? ''}`)
  vi.stubEnv('NIGHTSHIFT_DATA', dir)
  // scripts/setup sets it too
  vi.stubEnv('NODE_DISABLE_COMPILE_CACHE', undefined)
  onTestFinished(() => void vi.unstubAllEnvs())
  const { signal } = new AbortController()
  await installNpm(['plain'], dir, { signal, report: () => undefined })
  await installPart('images', signal)
  expect(readFileSync(join(dir, 'npm.told'), 'utf8')).toBe('1\n1\n')
})
