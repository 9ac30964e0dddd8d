// Small files that may be missing or torn, where the caller has a use for neither error.
import { readFileSync } from 'node:fs'
import { orUndefined } from './fallible.ts'

/** Without surrounding whitespace. */
export function tryReadText(file: string): string | undefined {
  return orUndefined(() => readFileSync(file, 'utf8').trim())
}

export function tryReadJson<T>(file: string): T | undefined {
  return orUndefined(() => JSON.parse(readFileSync(file, 'utf8')) as T)
}

/** Undefined if the OS provides no boot id. */
export function readBootId(): string | undefined {
  return tryReadText('/proc/sys/kernel/random/boot_id')
}
