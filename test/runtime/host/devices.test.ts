import { statSync } from 'node:fs'
import { expect, it, onTestFinished } from 'vitest'
import { createHostExecutor } from '../../../src/runtime/host/host-executor.ts'
import { hostTask, run } from '../support/tasks.ts'

it.runIf(process.platform === 'linux')('a host app cannot watch the host /dev/tty for keystrokes', async () => {
  const executor = await createHostExecutor({ isolation: 'namespaces', slots: 1 })
  onTestFinished(() => executor.close())
  const { dev, ino } = statSync('/dev/tty')
  const { live } = await run(executor, hostTask('stat -c %d:%i /dev/tty'))
  expect(live).toMatch(/^\d+:\d+\n$/)
  expect(live).not.toBe(`${dev}:${ino}\n`)
})
