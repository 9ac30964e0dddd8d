import { expect, it, vi } from 'vitest'
import { runCommand } from '../../src/cli/program.ts'
import { captureStream } from '../support/heard.ts'

it('names WSL2 on native Windows', async () => {
  let told = ''
  captureStream('stderr', text => (told += text))
  // loaded first, so that no module remembers the wrong platform
  await import('../../src/cli/join.ts')
  const platform = vi.spyOn(process, 'platform', 'get').mockReturnValue('win32')
  expect(await runCommand(['node', 'nightshift', 'join']).finally(() => platform.mockRestore())).not.toBe(0)
  expect(told).toMatch(/NS_E_PLATFORM.*WSL2/s)
})
