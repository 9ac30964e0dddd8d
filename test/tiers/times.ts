import { appendFileSync, mkdirSync } from 'node:fs'
import type { Reporter } from 'vitest/node'

/** Appends a line for each file: the date, the stage, the file, its seconds and its outcome. */
export function timeReporter(stage = 'other'): Reporter {
  return {
    onTestModuleEnd(file): void {
      const { collectDuration, duration } = file.diagnostic()
      const seconds = ((collectDuration + duration) / 1000).toFixed(1)
      const line = [new Date().toISOString(), stage, file.relativeModuleId, seconds, file.state()].join('\t')
      mkdirSync('.cache', { recursive: true })
      appendFileSync('.cache/test-times.tsv', `${line}\n`)
    }
  }
}
