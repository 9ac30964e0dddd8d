import { expect, it } from 'vitest'
import { JobListeners } from '../../src/coordinator/io/job-logs.ts'
import { StepProgress } from '../../src/coordinator/io/step-progress.ts'

it('reports the bytes read by a step to listeners once a second', async () => {
  let now = 0
  const changes = new JobListeners()
  const steps = new StepProgress({ now: () => now }, changes)
  const seen: unknown[] = []
  changes.add('j-a', () => seen.push(steps.view('j-a')))
  const step = steps.start('j-a', 400)
  const parts = async function* () {
    for (let i = 0; i < 4; i++) {
      now += 500
      yield Buffer.alloc(100)
    }
  }
  for await (const _ of step.count(parts())) continue
  expect(seen).toEqual([
    { bytes: 200, total: 400, bytesPerSecond: 200 },
    { bytes: 400, total: 400, bytesPerSecond: 200 }
  ])
  step.end()
  expect(steps.view('j-a')).toBeUndefined()
})
