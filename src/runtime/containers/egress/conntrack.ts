import { errorMessage } from '../../../model/errors.ts'
import { runFile } from '../../../util/run-file.ts'

const OPTIONS = { timeout: 60_000, maxBuffer: 128 * 1024 * 1024 }
const MAX_ATTEMPTS = 20

/** Deletes the conntrack entries of a source address or subnet. */
export async function flushConntrack(from: string): Promise<void> {
  for (let left = MAX_ATTEMPTS; ; left--) {
    try {
      await runFile('conntrack', ['-D', '-s', from], OPTIONS)
      return
    } catch (error) {
      // conntrack fails if nothing matches, and aborts if an entry expires concurrently
      if (errorMessage(error).includes(' 0 flow entries')) return
      if (left === 1) throw error
    }
  }
}
