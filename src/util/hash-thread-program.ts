/** The program of a hashing thread. It runs from its source text, so it can refer to nothing outside itself. */
export function hashParts(): void {
  const { createHash } = process.getBuiltinModule('node:crypto')
  const { parentPort } = process.getBuiltinModule('node:worker_threads')
  const hashes = new Map<number, ReturnType<typeof createHash>>()
  type Part = { id: number; buffer: Uint8Array<ArrayBuffer>; length: number; isLast: boolean }
  parentPort?.on('message', ({ id, buffer, length, isLast }: Part) => {
    const hash = hashes.getOrInsertComputed(id, () => createHash('sha256')).update(buffer.subarray(0, length))
    if (isLast) hashes.delete(id)
    parentPort.postMessage({ buffer, digest: isLast ? hash.digest('hex') : '' }, [buffer.buffer])
  })
}
