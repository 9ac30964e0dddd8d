import { NightshiftError } from '../../src/model/errors.ts'

type Refusal = abstract new (...args: never[]) => Error

/** Returns whether the parser accepts its input. Rethrows anything but the expected error class. */
export function accepts(read: () => unknown, refusal: Refusal): boolean {
  try {
    read()
    return true
  } catch (error) {
    if (error instanceof refusal && isConfigured(error)) return false
    throw error
  }
}

/** Async variant of `accepts`, expecting a NightshiftError. */
export async function acceptsAsync(read: () => Promise<unknown>): Promise<boolean> {
  try {
    await read()
    return true
  } catch (error) {
    if (error instanceof NightshiftError && isConfigured(error)) return false
    throw error
  }
}

/** A wrapped internal error is still a bug. */
function isConfigured(error: Error): boolean {
  return !(error instanceof NightshiftError) || (error.code !== 'NS_E_INTERNAL' && error.message !== '')
}
