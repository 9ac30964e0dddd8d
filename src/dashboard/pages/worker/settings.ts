import type { UseQueryResult } from '@tanstack/react-query'
import type { OwnerRules, OwnerSettings } from '../../../model/owner-rules.ts'
import { ask } from '../../connection.ts'
import { useAnswer } from '../../data.ts'
import { act, showError } from '../../parts/act.ts'

export type Schedule = OwnerRules['schedule']

interface Answered {
  /** explicitly configured values */
  readonly settings: OwnerSettings
  /** effective rules */
  readonly rules: OwnerRules
}

const PATH = '/v1/owner/settings'

export function useOwnerSettings(): {
  readonly answer: UseQueryResult<Answered>
  readonly save: (changed: OwnerSettings, done: string) => Promise<void>
} {
  return { answer: useAnswer<Answered>(PATH), save }
}

/** Reads the settings again, as the owner may have changed others since the page was opened. */
async function save(changed: OwnerSettings, done: string): Promise<void> {
  const now = await ask<Answered>('GET', PATH).catch(showError)
  if (now !== undefined) await act('PUT', PATH, done, { ...now.settings, ...changed })
}
