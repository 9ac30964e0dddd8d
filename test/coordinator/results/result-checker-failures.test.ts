import { expect, it, onTestFinished } from 'vitest'
import { runResultChecker } from '../../../src/coordinator/io/reference-run.ts'
import { sandboxFailure, withoutRun } from '../../../src/runtime/failures.ts'
import type { Executor, Task, TaskOutcome } from '../../../src/model/task.ts'
import { Bench } from '../support.ts'

const BROKEN = withoutRun(sandboxFailure('broken'))
const YES: TaskOutcome = { ok: true, usage: BROKEN.usage, logs: BROKEN.logs }

function throwing(): never {
  throw new Error('the file is there already')
}

it.each<[string, (hasFiles: boolean, run: number) => TaskOutcome, string | undefined]>([
  ['gets no verdict when its files crash the sandbox', hasFiles => (hasFiles ? BROKEN : YES), 'failed'],
  ['gets no verdict when its files cannot be staged', hasFiles => (hasFiles ? throwing() : YES), 'failed'],
  ['counts when the sandbox failed once', (_, run) => (run === 0 ? BROKEN : YES), 'yes'],
  ['waits while the sandbox runs nothing', () => BROKEN, undefined]
])('a result sent to the result checker %s', async (_, outcomeOf, verdict) => {
  const bench = await Bench.open()
  onTestFinished(async () => await bench.close())
  const job = await bench.job('j-1', 'RUNNING', await bench.put('input'))
  const { app } = job.record.spec
  const manifest = { ...app.manifest, determinism: 'self-checked', checker: 'check.wasm' }
  Object.assign(job.record, { spec: { ...job.record.spec, app: { ...app, manifest, files: [] } } })
  let runs = 0
  const run = async ({ extraInputs }: Task) => outcomeOf(extraInputs?.['RESULT_DIR']?.length !== 0, runs++)
  const io = { ...bench.io, executors: new Map([[app.manifest.platform, { run } as unknown as Executor]]) }
  const results = [{ value: 'v', files: [await bench.put('result')], from: ['w1'] }]
  expect((await runResultChecker(io, job, bench.io.blobs, 0, results, new AbortController().signal)).verdict).toBe(
    verdict
  )
})
