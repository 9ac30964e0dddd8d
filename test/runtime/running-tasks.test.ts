import { once } from 'node:events'
import { expect, onTestFinished, test, vi } from 'vitest'
import { cancelledFailure, withoutRun } from '../../src/runtime/failures.ts'
import { RunningTasks } from '../../src/runtime/running-tasks.ts'

// Node 20 would keep some bytes of each for good, and a stranger can recall thousands a second that wait for a slot
test('tasks end with their executor, and do not depend on its lasting signal', async () => {
  const any = vi.spyOn(AbortSignal, 'any')
  onTestFinished(() => any.mockRestore())
  const tasks = new RunningTasks()
  const run = async () =>
    await tasks.run({ signal: new AbortController().signal, collect: () => Promise.resolve() }, async ({ signal }) => {
      if (!signal.aborted) await once(signal, 'abort')
      return withoutRun(cancelledFailure())
    })
  const running = run()
  expect(any.mock.calls.flat(2)).not.toContain(tasks.signal)
  await tasks.close()
  expect([await running, await run()]).toMatchObject([{ code: 'CANCELLED' }, { code: 'CANCELLED' }])
})
