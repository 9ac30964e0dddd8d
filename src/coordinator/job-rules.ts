// Keeps all runs of a job under one set of rules; see model/run-rules.ts.
import { type Block, hasShell } from '../model/block.ts'
import { runsCommands } from '../model/command-results.ts'
import { type Reason, reason } from '../model/reasons.ts'
import { EARLIER_RULES } from '../model/run-rules.ts'
import type { Attempt } from './attempt.ts'
import type { JobRecord } from './job-state.ts'
import type { WorkerView } from './state.ts'

/** Whether a container ran under the earlier rules. From 0.6 on, a machine's class names their revision. */
export function ranUnderEarlierRules({ machineClass }: Attempt): boolean {
  return machineClass !== '' && machineClass?.includes('docker=') !== true
}

export function appUnderJobRules(app: Block, { hasEarlierRules }: JobRecord): Block {
  if (hasEarlierRules !== true) return app
  const config = { ...app.manifest.platform_config, rules: EARLIER_RULES } as const
  return { ...app, manifest: { ...app.manifest, platform_config: config } }
}

/** Why a worker would run the job's app under other rules than the job has. */
export function rulesObstacle({ spec, hasEarlierRules }: JobRecord, worker: WorkerView): readonly Reason[] {
  const needsUpgrade = (what: string) => [
    reason('PLATFORM_NOT_OFFERED', `${what}, which needs a newer Nightshift here`)
  ]
  if (worker.offer?.followsRules === true) return []
  // after an update, some chunks keep an earlier app
  const apps = [spec, ...(spec.earlier ?? [])].map(({ app }) => app).filter(app => hasShell(app.manifest.platform))
  if (apps.some(app => app.manifest.platform_config.rules !== undefined))
    return needsUpgrade('the app sets platform_config.rules')
  if (hasEarlierRules === true) return worker.hasEarlierRules ? [] : needsUpgrade('the job keeps the rules of 0.5')
  const wouldDiffer = worker.hasEarlierRules === true && apps.some(app => app.imageOverrides !== undefined)
  return wouldDiffer ? needsUpgrade("the app's image or #! line decides how it runs") : []
}

export function overrideWarnings({ spec, hasEarlierRules }: JobRecord): readonly string[] {
  const { imageOverrides = [] } = spec.app
  // a map has no manifest in which to ask for other rules
  if (imageOverrides.length === 0 || hasEarlierRules === true || runsCommands(spec.app.manifest)) return []
  return [
    `the image overrides the default ${imageOverrides.join(', ')}; ` +
      `to keep the defaults, set platform_config.rules to "${EARLIER_RULES}" in manifest.json`
  ]
}
