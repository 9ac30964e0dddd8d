import type { Frontend } from '../sdk/frontend.ts'
import { say } from './output.ts'
import { Steps, withByteProgress } from './progress.ts'

/** Shows the SDK's progress on stderr, and asks for its approvals. */
export const TERMINAL: Frontend = {
  say,
  warn: say,
  transfer: withByteProgress,
  steps: () => new Steps(),
  confirm: async question => await (await import('./prompt.ts')).promptYesNo(question)
}
