import { closeSync, openSync, readSync } from 'node:fs'

/** The first bytes of a regular file; fewer if it is shorter. */
export function fileHead(path: string, bytes: number): Buffer {
  const buffer = Buffer.alloc(bytes)
  const fd = openSync(path, 'r')
  try {
    return buffer.subarray(0, readSync(fd, buffer, 0, bytes, 0))
  } finally {
    closeSync(fd)
  }
}
