import { it } from 'vitest'
import { COORDINATOR_POINTS, crashAt, WORKER_POINTS } from '../support/crash.ts'

const POINTS = [
  ...COORDINATOR_POINTS.map(point => ['coordinator', point] as const),
  ...WORKER_POINTS.map(point => ['worker', point] as const)
]

it.each(POINTS)('recovers from kill -9 of a %s at %s', async (role, point) => {
  await crashAt(role, point)
})
