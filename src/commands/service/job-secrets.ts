import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CommandJobSpec } from '../../model/command.ts'
import type { Variables } from '../../model/task.ts'
import type { JobOrigin, OpenMessage, SchedulingMessage } from '../../protocol/commands.ts'
import { secretsNamedBy, secretVariablesOf, withPlaceholders } from '../shared/secrets.ts'
import type { JobMember } from './job-member.ts'

/** Keeps a job's exported secrets from other machines. A worker's word that it is the caller's is not enough. */
export class JobSecrets {
  /** what every worker gets */
  readonly opening: Pick<OpenMessage, 'spec' | 'origin'>
  readonly #secrets: Variables
  /** undefined without secrets */
  readonly #proof: string | undefined

  constructor(spec: CommandJobSpec, origin: JobOrigin) {
    this.#secrets = secretVariablesOf(spec)
    this.opening = { spec, origin }
    if (Object.keys(this.#secrets).length === 0) return
    const proofFile = join(origin.blobDir, 'proof.txt')
    this.#proof = randomUUID()
    writeFileSync(proofFile, this.#proof, { mode: 0o600 })
    this.opening = { spec: withPlaceholders(spec, this.#secrets), origin: { ...origin, proofFile } }
  }

  /** Sends the secrets to the worker on the caller's machine. Returns false if it has not proved to be that. */
  reveal({ to }: JobMember, proof: string | undefined): boolean {
    if (proof !== this.#proof) return false
    if (proof !== undefined) to.send({ type: 'secrets', env: this.#secrets })
    return true
  }

  /** Gives a command for another machine the secrets that its line names. */
  withNamed(message: SchedulingMessage): SchedulingMessage {
    if (message.type !== 'run' || this.#proof === undefined) return message
    const { command } = message.assignment
    const env = { ...secretsNamedBy(command.argv, this.#secrets), ...command.env }
    return { ...message, assignment: { ...message.assignment, command: { ...command, env } } }
  }
}
