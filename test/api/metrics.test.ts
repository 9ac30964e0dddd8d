import { PerformanceObserver } from 'node:perf_hooks'
import { expect, it, vi } from 'vitest'
import { workerMetrics } from '../../src/api/metrics.ts'
import type { WorkerNode } from '../../src/node/worker-handle.ts'

it('collects process metrics once for all workers in a process', () => {
  const observe = vi.spyOn(PerformanceObserver.prototype, 'observe')
  const registries = Array.from({ length: 3 }, () => workerMetrics({} as WorkerNode))
  // Another test may already have started the collector.
  expect(observe.mock.calls.length).toBeLessThanOrEqual(1)
  for (const name of ['nightshift_process_cpu_seconds_total', 'nightshift_worker_coordinators']) {
    for (const registry of registries) expect(registry.getSingleMetric(name), name).toBeDefined()
  }
  expect(
    new Set(registries.map(registry => registry.getSingleMetric('nightshift_worker_coordinators'))).size,
    'each its own'
  ).toBe(3)
})
