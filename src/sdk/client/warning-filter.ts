import type { JobView } from '../../model/job-view.ts'

/** Warnings name the latest chunk that differed, so they change all the time. */
const MAX_EARLY_WARNINGS = 6

/** Selects the warnings of a job that its owner has not yet seen. */
export class WarningFilter {
  readonly #shown = new Set<string>()
  readonly #commands = new Set<string>()

  /** Those on which the owner can still act. The others contain counts that change until the end. */
  urgent({ warnings = [], warningDetails = [], verification, reuse }: JobView): readonly string[] {
    const { suspect, differences, unmatchedChecks, blindChunks } = verification
    const areAllUrgent = suspect || (differences ?? unmatchedChecks ?? blindChunks ?? reuse?.chunks) !== undefined
    return warnings.filter(text => {
      const { isUrgent = false, command } = warningDetails.find(warning => warning.text === text) ?? {}
      if (!areAllUrgent && !isUrgent) return false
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
