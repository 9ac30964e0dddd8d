import { randomUUID } from 'node:crypto'
import type { PermitAnswer, Intent } from '../../protocol/commands.ts'
import type { Permits } from '../runtime/observer/observation.ts'
import type { JobLink } from './job-link.ts'

interface Request {
  readonly intent: Intent
  readonly resolve: (grant: PermitAnswer) => void
  isGranted: boolean
}

/** The permits of one run of a command. While the coordinator is unreachable, the command waits for them. */
export class RunPermits implements Permits {
  readonly #seq: number
  readonly #run = randomUUID()
  readonly #requests = new Map<string, Request>()
  #send: JobLink['send'] | undefined

  /** @param send undefined if everything is permitted */
  constructor(seq: number, send: JobLink['send'] | undefined) {
    this.#seq = seq
    this.#send = send
  }

  get hasActedOutside(): boolean {
    return this.#requests.values().some(({ intent, isGranted }) => isGranted && intent.kind === 'outside')
  }

  async ask(intent: Intent): Promise<PermitAnswer> {
    if (this.#send === undefined) return {}
    const id = randomUUID()
    const permit = new Promise<PermitAnswer>(resolve => this.#requests.set(id, { intent, resolve, isGranted: false }))
    this.#request(id, intent)
    return await permit
  }

  unlock(path: string, hasChanges: boolean): void {
    for (const [id, { intent }] of hasChanges ? [] : this.#requests)
      if ('path' in intent && intent.path === path) this.#requests.delete(id)
    this.#send?.({ type: 'unlocked', seq: this.#seq, path, hasChanges })
  }

  grant(id: string, grant: PermitAnswer): void {
    const request = this.#requests.get(id)
    if (request === undefined) return
    request.isGranted = true
    if (grant.isTaken === true) this.#requests.delete(id)
    request.resolve(grant)
  }

  /** For a coordinator that has adopted the command, and may know nothing of its requests and locks. */
  resend(): void {
    for (const [id, { intent, isGranted }] of this.#requests)
      if (!isGranted || 'path' in intent) this.#request(id, intent)
  }

  /** Lets the handler of an interrupted command do its work, though the scheduler is done with the command. */
  stopAsking(): void {
    this.#send = undefined
  }

  #request(id: string, intent: Intent): void {
    this.#send?.({ type: 'intent', seq: this.#seq, id, run: this.#run, intent })
  }
}
