import { PassThrough } from 'node:stream'
import { onTestFinished, vi } from 'vitest'

/** Redirects this process's stdout or stderr to `take` until mocks are restored. */
export function captureStream(stream: 'stdout' | 'stderr', take: (text: string) => void): void {
  vi.spyOn(process[stream], 'write').mockImplementation(part => {
    take(String(part))
    return true
  })
}

/** Simulates terminal input until the test ends. */
export function type(text: string): void {
  const terminal = Object.assign(new PassThrough(), { isTTY: true })
  terminal.write(text)
  const spy = vi.spyOn(process, 'stdin', 'get').mockReturnValue(terminal as unknown as typeof process.stdin)
  onTestFinished(() => spy.mockRestore())
}
