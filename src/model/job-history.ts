import { reason, type Reason } from './reasons.ts'

export interface SettingChange {
  readonly name: string
  /** absent if it was not set */
  readonly from?: string
  readonly to: string
}

/** Something that a user did to a job after submitting it. */
export interface HistoryEntry {
  readonly at: number
  readonly user: string
  readonly action: 'update' | 'pause' | 'resume' | 'retry' | 'abort' | 'close' | 'finish'
  readonly changes?: readonly SettingChange[]
}

/** The history is part of the job's record, which is written whenever the job makes progress. */
const MAX_ENTRIES = 50

export function withEntry(history: readonly HistoryEntry[] | undefined, entry: HistoryEntry): readonly HistoryEntry[] {
  return [...(history ?? []), entry].slice(-MAX_ENTRIES)
}

export function pausedReason(id: string): Reason {
  const command = `nightshift job resume ${id}`
  return reason('JOB_PAUSED', `the job is paused; "${command}" continues it`, command)
}

export function settingText(value: string | number | boolean | object): string {
  return typeof value === 'object' ? JSON.stringify(value) : String(value)
}

export function changeText({ name, from = 'not set', to }: SettingChange): string {
  return `${name} ${from} → ${to}`
}

export function historyText({ action, user, changes = [] }: HistoryEntry): string {
  return `${action} by ${user}${changes.length === 0 ? '' : `: ${changes.map(changeText).join(', ')}`}`
}
