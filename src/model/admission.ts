/** Which workers a coordinator gives work to: those that it was told to let in, or any that reaches it. */
export const ADMITTED_WORKERS = ['invited', 'anyone'] as const
export type AdmittedWorkers = (typeof ADMITTED_WORKERS)[number]

/** An invitation that is not revoked. */
export interface OpenInvitation {
  readonly id: string
  /** a date; absent if it does not expire */
  readonly expiresAt?: number | undefined
}

/** A worker that connected without having been let in. */
export interface RefusedMachine {
  readonly peer: string
  /** as it calls itself, which proves nothing */
  readonly name: string
  /** its IPv4 address or IPv6 network, if that is known */
  readonly host?: string | undefined
  /** of its latest attempt, milliseconds since the epoch */
  readonly at: number
}

/** The latest ones are listed. Keys are free, so there can be any number. */
export const MAX_REFUSED_MACHINES = 100
