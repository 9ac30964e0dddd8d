import { open } from 'node:fs/promises'
import { freemem, totalmem } from 'node:os'

/** The CPU architecture, by Node's names. */
export function architecture(): string {
  return process.arch
}

export function environmentVariable(name: string): string | undefined {
  return process.env[name]
}

/** The share of the machine's memory that is available, from 0 to 1. */
export function availableMemoryShare(): number {
  return freemem() / totalmem()
}

/** Reads into the start of `target`, and returns the number of bytes. The file is open only meanwhile. */
export async function readFileAt(path: string, target: Uint8Array, position: number, length: number): Promise<number> {
  await using file = await open(path, 'r')
  return (await file.read(target, 0, length, position)).bytesRead
}
