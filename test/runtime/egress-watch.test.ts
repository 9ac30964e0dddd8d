import { expect, it, onTestFinished, vi } from 'vitest'
import { EgressWatch } from '../../src/runtime/containers/egress/egress-watch.ts'

it.runIf(process.platform === 'linux')(
  'logs once that connections cannot be trimmed, until it has worked',
  async () => {
    vi.useFakeTimers()
    onTestFinished(() => void vi.useRealTimers())
    const [trim, log] = [vi.fn<() => Promise<void>>().mockRejectedValue(new Error('broken')), vi.fn()]
    const watch = new EgressWatch({
      bridge: 'none',
      connections: { trim },
      raise: vi.fn(),
      onTraffic: () => undefined,
      log
    })
    await vi.advanceTimersByTimeAsync(3000)
    expect(trim).toHaveBeenCalledTimes(3)
    expect(log.mock.calls).toEqual([[expect.stringContaining('broken')]])
    trim.mockResolvedValueOnce()
    await vi.advanceTimersByTimeAsync(3000)
    watch.close()
    expect(log).toHaveBeenCalledTimes(2)
  }
)
