import { writeFileSync } from 'node:fs'
import type { Reporter, TestModule } from 'vitest/node'
import { DIVIDED_FILES, DURATIONS_FILE, readDurations, shareNumber } from './shares.ts'

/** Records how long each passing file of a stage took, by which the shares are balanced. */
export function durationReporter(stage: string): Reporter {
  return {
    onTestModuleEnd(file: TestModule): void {
      const isPartial = file.relativeModuleId in DIVIDED_FILES && shareNumber() !== undefined
      if (!file.ok() || isPartial) return
      const seconds = Math.ceil(file.diagnostic().duration / 1000)
      const durations = readDurations().set(`${stage}\t${file.relativeModuleId}`, seconds)
      const lines = [...durations].map(entry => `${entry.join('\t')}\n`)
      writeFileSync(DURATIONS_FILE, lines.sort().join(''))
    }
  }
}
