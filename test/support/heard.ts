import { PassThrough } from 'node:stream'
import { onTestFinished, vi } from 'vitest'

/** Takes what this process writes, which is then not shown, until mocks are restored. */
export function hear(stream: 'stdout' | 'stderr', take: (text: string) => void): void {
  vi.spyOn(process[stream], 'write').mockImplementation(part => {
    take(String(part))
    return true
  })
}

/** Has the user type this at a terminal. */
export function type(text: string): void {
  const terminal = Object.assign(new PassThrough(), { isTTY: true })
  terminal.write(text)
  const spy = vi.spyOn(process, 'stdin', 'get').mockReturnValue(terminal as unknown as typeof process.stdin)
  onTestFinished(() => spy.mockRestore())
}
