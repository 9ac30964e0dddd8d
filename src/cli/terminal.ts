import type { Frontend } from '../sdk/frontend.ts'
import { say } from './output.ts'
import { Steps, withByteProgress } from './progress.ts'

/** Shows the SDK's progress on stderr, and asks for its approvals. */
export const TERMINAL: Frontend = {
  say,
  warn: say,
  transfer: withByteProgress,
  steps: () => new Steps(),
  approveBuild: async (dir, of) => {
    // Loaded late: most commands build nothing.
    const { requireTrustInPackages, requireTrustInRecipe } = await import('./consent.ts')
    await (of === 'image' ? requireTrustInRecipe({ dir }) : requireTrustInPackages(dir))
  }
}
