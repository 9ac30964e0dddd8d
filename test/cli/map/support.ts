import { vi } from 'vitest'

/** Collects what this process writes to stdout, until mocks are restored. */
export function captureStdout(): () => string {
  const parts: Buffer[] = []
  vi.spyOn(process.stdout, 'write').mockImplementation((part, done?: unknown) => {
    parts.push(Buffer.from(part))
    if (typeof done === 'function') (done as () => void)()
    return true
  })
  return () => Buffer.concat(parts).toString()
}
