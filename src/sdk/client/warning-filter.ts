import { DESTINATION_WARNING, DIRECT_WARNING } from '../../model/direct.ts'
import { EARLY_FAILURE_WARNING, type JobView } from '../../model/job.ts'

/** Warnings name the latest chunk that differed, so they change all the time. */
const MAX_EARLY_WARNINGS = 6

const URGENT = [EARLY_FAILURE_WARNING, DIRECT_WARNING, DESTINATION_WARNING]

/** Selects the warnings of a job that its owner has not yet seen. */
export class WarningFilter {
  readonly #shown = new Set<string>()
  readonly #commands = new Set<string>()

  /** Those on which the owner can still act. The others contain counts that change until the end. */
  urgent({ warnings = [], verification, reuse }: JobView): readonly string[] {
    const { suspect, differences, unmatchedChecks, blindChunks } = verification
    const areAllUrgent = suspect || (differences ?? unmatchedChecks ?? blindChunks ?? reuse?.chunks) !== undefined
    return warnings.filter(text => {
      if (!areAllUrgent && !URGENT.some(start => text.startsWith(start))) return false
      const [command] = /nightshift job update .*/.exec(text) ?? []
      const isNew =
        command === undefined
          ? this.#shown.size < MAX_EARLY_WARNINGS && !this.#shown.has(text)
          : !this.#commands.has(command)
      if (command !== undefined) this.#commands.add(command)
      if (isNew) this.#shown.add(text)
      return isNew
    })
  }

  remaining({ warnings = [] }: JobView): readonly string[] {
    return warnings.filter(text => !this.#shown.has(text))
  }
}
