import { setTimeout as delay } from 'node:timers/promises'
import { deadline } from '../../src/util/deadline.ts'

/** Run with --expose-gc. Prints whether a deadline with only a listener still fires after garbage collection. */
const stop = new AbortController()

function listen(): void {
  deadline(300, stop.signal).addEventListener('abort', () => {
    process.stdout.write('aborted')
    process.exit(0)
  })
}

listen()
for (let i = 0; i < 10; i++) {
  await delay(20)
  globalThis.gc?.()
}
await delay(1000)
process.stdout.write('never aborted')
