import { open } from 'node:fs/promises'

/** The first bytes of a file; fewer if it is shorter. */
export async function fileHead(path: string, bytes: number): Promise<Buffer> {
  await using file = await open(path)
  const { buffer, bytesRead } = await file.read(Buffer.alloc(bytes), 0, bytes, 0)
  return buffer.subarray(0, bytesRead)
}
