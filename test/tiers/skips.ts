import { appendFileSync } from 'node:fs'
import type { Reporter } from 'vitest/node'

/** Appends a line for each test: its outcome, its file and its full name. python/tests/progress.py writes the same. */
export function outcomeReporter(outcomesFile: string): Reporter {
  return {
    onTestModuleEnd(file): void {
      const lines = [...file.children.allTests()].map(
        test => `${test.result().state}\t${file.relativeModuleId} > ${test.fullName.replaceAll(/\s/g, ' ')}\n`
      )
      appendFileSync(outcomesFile, lines.join(''))
    }
  }
}

/**
 * Returns the tests that were skipped and ran in no other stage, unless their names start with a permitted line.
 * @param outcomes lines of `outcomeReporter`
 */
export function unlistedSkips(outcomes: readonly string[], permitted: readonly string[]): string[] {
  const skipped = new Set<string>()
  const ran = new Set<string>()
  for (const line of outcomes) {
    const [outcome, name = ''] = line.split('\t')
    if (outcome === 'passed' || outcome === 'failed') ran.add(name)
    else skipped.add(name)
  }
  return [...skipped].filter(name => !ran.has(name) && !permitted.some(start => name.startsWith(start)))
}
