import { tryReadText } from '../../util/try-read.ts'

let bytes: number | undefined

/** The size of a memory page on Linux: 4 KiB on x86-64, and 4, 16 or 64 KiB on arm64. */
export function pageBytes(): number {
  bytes ??= Number(/^KernelPageSize:\s*(\d+) kB/m.exec(tryReadText('/proc/self/smaps') ?? '')?.[1] ?? 4) * 1024
  return bytes
}
