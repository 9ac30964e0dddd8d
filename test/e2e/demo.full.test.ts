import { execFile } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

it('the demo script passes its checks', async () => {
  const script = fileURLToPath(new URL('../../scripts/demo', import.meta.url))
  const { stdout } = await promisify(execFile)('bash', [script])
  expect(stdout).toContain('All checks passed')
})
