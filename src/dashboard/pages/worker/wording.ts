import { coordinatorLabel } from '../../../model/invitation.ts'
import type { WorkerStatus } from '../../../worker/reports.ts'
import { countOf, short } from '../../format.ts'

/** A lab's name. Anyone can take any name, so one that is missing or not unique comes with the end of its id. */
export function labName({ coordinatorNames: names = {} }: WorkerStatus, peer: string): string {
  const name = names[peer]
  const isUnique = name !== undefined && Object.values(names).filter(other => other === name).length === 1
  return isUnique ? name : coordinatorLabel(peer, name)
}

export function submitterName(status: WorkerStatus, job: { coordinator: string; isOfMember?: boolean }): string {
  return `${job.isOfMember === true ? 'a member of ' : ''}${labName(status, job.coordinator)}`
}

/** Run time in hours, however many days they add up to. */
export function donated(ms: number): string {
  if (ms < 60_000) return countOf(Math.round(ms / 1000), 'second')
  if (ms < 3_600_000) return countOf(Math.floor(ms / 60_000), 'minute')
  const hours = short(ms / 3_600_000)
  return `${hours} ${hours === '1' ? 'hour' : 'hours'}`
}
