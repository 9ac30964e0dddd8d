import type { UseQueryResult } from '@tanstack/react-query'
import type { OwnerRules, OwnerSettings } from '../../../model/owner-rules.ts'
import { useAnswer } from '../../data.ts'
import { act } from '../../parts/act.ts'

export type Schedule = OwnerRules['schedule']

interface Answered {
  /** what the owner set */
  readonly settings: OwnerSettings
  /** what follows from that */
  readonly rules: OwnerRules
}

export function useOwnerSettings(): {
  readonly answer: UseQueryResult<Answered>
  readonly save: (settings: OwnerSettings, done: string) => Promise<void>
} {
  const answer = useAnswer<Answered>('/v1/owner/settings')
  return { answer, save: async (settings, done) => await act('PUT', '/v1/owner/settings', done, settings) }
}
