// Imported before the program is loaded, so it must run on older versions too.
import { NightshiftError } from '../model/errors.ts'

const MIN_NODE_MAJOR = 26

/**
 * Older versions lack APIs that the libraries use, and some are open to hash flooding by any peer (CVE-2026-21717).
 * @returns undefined if this Node is supported
 */
export function nodeVersionError(): NightshiftError | undefined {
  const { node } = process.versions
  if (Number.parseInt(node) >= MIN_NODE_MAJOR) return undefined
  return new NightshiftError('NS_E_PLATFORM', `Node ${node} is too old`, {
    remedy: `install Node ${MIN_NODE_MAJOR} or later, or use the bundle, which includes it`
  })
}
