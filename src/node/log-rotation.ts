import { copyFileSync, fstatSync, ftruncateSync, statSync } from 'node:fs'
import { join } from 'node:path'

const MAX_LOG_BYTES = 10 * 1024 * 1024
const CHECK_INTERVAL_MS = 10_000
const STDERR = 2

export const logOf = (dataDir: string): string => join(dataDir, 'node.log')

/** If this process writes to its node.log, moves the content to node.log.old whenever it has grown too large. */
export function rotateLog(dataDir: string): void {
  const file = logOf(dataDir)
  const rotate = (): void => {
    try {
      // blocks, because a log that was not opened for appending becomes sparse
      const { dev, ino, blocks } = fstatSync(STDERR)
      if (blocks * 512 <= MAX_LOG_BYTES) return
      const found = statSync(file)
      if (found.dev !== dev || found.ino !== ino) return
      // The descriptor cannot be reopened. Both calls are synchronous, so that no line falls between them.
      copyFileSync(file, `${file}.old`)
      ftruncateSync(STDERR)
    } catch {
      // The log is elsewhere, or the disk is full for now.
    }
  }
  rotate()
  setInterval(rotate, CHECK_INTERVAL_MS).unref()
}
