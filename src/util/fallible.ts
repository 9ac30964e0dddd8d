/** The result of `read`, or undefined if it throws. */
export function orUndefined<T>(read: () => T): T | undefined {
  try {
    return read()
  } catch {
    return undefined
  }
}

/** Makes a rejection handler that turns these error codes into undefined and rethrows any other error. */
export function ignoreCodes(...codes: readonly string[]): (error: unknown) => undefined {
  return error => {
    if (!codes.includes((error as NodeJS.ErrnoException).code ?? '')) throw error
  }
}

export const ignoreMissing = ignoreCodes('ENOENT')

export async function succeeds(promise: Promise<unknown>): Promise<boolean> {
  const [{ status }] = await Promise.allSettled([promise])
  return status === 'fulfilled'
}
