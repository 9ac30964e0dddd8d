import { NightshiftError } from '../../src/model/errors.ts'

type Refusal = abstract new (...args: never[]) => Error

/** Returns whether the parser accepts its input. Rethrows anything but the expected error class. */
export function takes(read: () => unknown, refusal: Refusal): boolean {
  try {
    read()
    return true
  } catch (error) {
    if (error instanceof refusal && isTold(error)) return false
    throw error
  }
}

/** Async variant of `takes`, expecting a NightshiftError. */
export async function takesLater(read: () => Promise<unknown>): Promise<boolean> {
  try {
    await read()
    return true
  } catch (error) {
    if (error instanceof NightshiftError && isTold(error)) return false
    throw error
  }
}

/** A wrapped internal error is still a bug. */
function isTold(error: Error): boolean {
  return !(error instanceof NightshiftError) || (error.code !== 'NS_E_INTERNAL' && error.message !== '')
}
