import { once } from 'node:events'
import { expect, onTestFinished, test, vi } from 'vitest'
import { cancelledFailure, withoutRun } from '../../src/runtime/failures.ts'
import { RunningTasks } from '../../src/runtime/running-tasks.ts'

// AbortSignal.any leaks on a long-lived signal, and an untrusted peer can recall thousands of queued tasks
// per second.
test('cancels tasks on close without deriving from the long-lived signal', async () => {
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
