import type { Reason } from './reasons.ts'

/** What a tab with up to four cores offers. */
export const TAB_MEMORY_MIB = 2048
export const TAB_DISK_GIB = 1

/** Whether volunteers' browser tabs could run a job, whether or not any is connected. */
export interface TabSupport {
  readonly canRun: boolean
  /** why not */
  readonly reasons: readonly Reason[]
}

export function tabSupportText({ canRun, reasons }: TabSupport): string {
  return canRun
    ? 'browser tabs can run it'
    : `browser tabs cannot run it: ${reasons.map(({ text }) => text).join('; ')}`
}
