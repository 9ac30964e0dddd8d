import { closeSync, fstatSync, openSync, readSync } from 'node:fs'

/** Returns fewer bytes where the file ends first. */
export type ReadAt = (position: number, length: number) => Buffer

export function withRandomAccess<T>(path: string, work: (read: ReadAt, size: number) => T): T {
  const fd = openSync(path, 'r')
  try {
    const { size } = fstatSync(fd)
    return work((position, length) => {
      const bytes = Buffer.alloc(Math.max(0, Math.min(length, size - position)))
      return bytes.subarray(0, readSync(fd, bytes, 0, bytes.length, position))
    }, size)
  } finally {
    closeSync(fd)
  }
}
