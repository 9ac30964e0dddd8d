import type { Reporter, TestModule } from 'vitest/node'

/** Prints a file's failures as soon as it ends. The default reporter holds them back until the whole run is over. */
export const failureReporter: Reporter = {
  onTestModuleEnd(file: TestModule): void {
    const errors = [
      ...[file, ...file.children.allSuites()].flatMap(suite => suite.errors()),
      ...[...file.children.allTests('failed')].flatMap(test => test.result().errors ?? [])
    ]
    for (const { stack = '', message, diff } of errors.flatMap(withCauses)) {
      // the stack of a timeout lacks its message
      const text = stack.includes(message) ? stack : `${message}\n${stack}`
      const frames = text.split('\n').filter(line => !line.includes('node_modules'))
      console.error([`ERROR in ${file.relativeModuleId}`, ...frames, typeof diff === 'string' ? diff : ''].join('\n'))
    }
  }
}

interface Failure {
  readonly message: string
  readonly stack?: string
  readonly diff?: unknown
  readonly cause?: Failure
}

/** The error of a property test has only the input. Its cause has the assertion. */
function withCauses(error: Failure): Failure[] {
  return [error, ...(typeof error.cause?.message === 'string' ? withCauses(error.cause) : [])]
}
