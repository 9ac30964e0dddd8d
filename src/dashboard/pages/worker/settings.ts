import type { UseQueryResult } from '@tanstack/react-query'
import type { OwnerRules, OwnerSettings } from '../../../model/owner-rules.ts'
import { requestApi } from '../../connection.ts'
import { useApiQuery } from '../../data.ts'
import { act, showError } from '../../parts/act.ts'

export type Schedule = OwnerRules['schedule']

interface SettingsResponse {
  /** explicitly configured values */
  readonly settings: OwnerSettings
  readonly rules: OwnerRules
}

const PATH = '/v1/owner/settings'

export const useOwnerSettings = (): UseQueryResult<SettingsResponse> => useApiQuery(PATH)

/** Groups of settings whose members change one by one. */
const GROUPS = ['inUse', 'idle', 'coordinators', 'apps'] as const

/** Applies a change, and keeps whatever it does not name. */
export function withChange<T extends OwnerSettings | OwnerRules>(settings: T, changed: OwnerSettings): T {
  const groups = GROUPS.filter(name => name in changed).map(name => [name, { ...settings[name], ...changed[name] }])
  return { ...settings, ...changed, ...Object.fromEntries(groups) } as T
}

/** @returns whether they were saved */
export async function saveOwnerSettings(changed: OwnerSettings, done: string): Promise<boolean> {
  return await update(() => changed, done)
}

export async function saveWeight(peer: string, weight: number): Promise<void> {
  await update(({ weights }) => ({ weights: { ...weights, [peer]: weight } }), 'Weight saved')
}

/** Reads the settings again, as the owner may have changed others since the page was opened. */
async function update(change: (settings: OwnerSettings) => OwnerSettings, done: string): Promise<boolean> {
  const now = await requestApi<SettingsResponse>('GET', PATH).catch(showError)
  if (now === undefined) return false
  return (await act('PUT', PATH, done, withChange(now.settings, change(now.settings)))) !== undefined
}
