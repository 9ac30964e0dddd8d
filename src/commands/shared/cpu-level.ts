import { readCpuLevel } from '../../runtime/hardware/hardware.ts'

let own: Promise<string> | undefined

/** Such as `v3`, or `asimd+sve` on arm64. Empty if it is not known. */
export async function ownCpuLevel(): Promise<string> {
  return await (own ??= readCpuLevel(process.arch, '').then(level => level.split(' ').at(-1) ?? ''))
}

/** Whether a CPU of the first level lacks instructions that one of the second has. */
export function isLowerLevel(level: string, other: string): boolean {
  if (level === '' || other === '') return false
  return /^v\d$/.test(level) ? level < other : other.split('+').some(feature => !level.split('+').includes(feature))
}
