export const MIB = 1024 ** 2
export const GIB = 1024 ** 3

export const HOUR_MS = 3_600_000
export const DAY_MS = 86_400_000

export function roundedMib(bytes: number): number {
  return Math.round(bytes / MIB)
}
