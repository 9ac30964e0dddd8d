import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { type Block, type Manifest, ManifestSchema } from './block.ts'
import { NightshiftError } from './errors.ts'
import type { JobSpec } from './job.ts'

const CheckerConfigSchema = Type.Object(
  {
    /** a proven worker's results are checked only when an audit draws them */
    sampled: Type.Optional(Type.Boolean()),
    /** the checker cannot prove a result right or wrong */
    plausibility_only: Type.Optional(Type.Boolean()),
    /** seconds */
    timeout: Type.Optional(Type.Integer({ minimum: 1, maximum: 86_400 })),
    /** replace those of the app */
    device_requirements: Type.Optional(
      Type.Object(ManifestSchema.properties.device_requirements.properties, { additionalProperties: false })
    )
  },
  { additionalProperties: false }
)
type CheckerConfig = Static<typeof CheckerConfigSchema>

/** Undefined for an app without a checker, which may use the name `checker_config` for anything. */
export function checkerConfigOf({ determinism, checker_config: config }: Manifest): CheckerConfig | undefined {
  return determinism === 'self-checked' ? (config ?? undefined) : undefined
}

export function isSampled(manifest: Manifest): boolean {
  return checkerConfigOf(manifest)?.sampled === true
}

export function isPlausibilityOnly(manifest: Manifest): boolean {
  return checkerConfigOf(manifest)?.plausibility_only === true
}

/** @throws NS_E_MANIFEST_INVALID */
export function validateCheckerConfig(manifest: Manifest): void {
  const error = Value.Errors(CheckerConfigSchema, checkerConfigOf(manifest) ?? {}).First()
  if (error === undefined) return
  throw new NightshiftError(
    'NS_E_MANIFEST_INVALID',
    `"checker_config" of ${manifest.name} is invalid: ${`${error.path.slice(1, 80)} ${error.message}`.trim()}`,
    { remedy: 'write it like {"sampled": true, "plausibility_only": true, "timeout": 300, "device_requirements": {}}' }
  )
}

/** The app as its result checker runs. The checker keeps the app's memory unless it asks for its own. */
export function withCheckerRequirements(app: Block): Block {
  const own = checkerConfigOf(app.manifest)?.device_requirements
  if (own === undefined) return app
  const { min_memory } = app.manifest.device_requirements
  return { ...app, manifest: { ...app.manifest, device_requirements: { min_memory, ...own } } }
}

/** Undefined for an app without such settings. */
export function describeChecker(manifest: Manifest): string | undefined {
  const config = checkerConfigOf(manifest)
  if (config === undefined) return undefined
  const results = config.sampled === true ? "newcomers' results and a sample of the others" : 'every result'
  const aim = config.plausibility_only === true ? ' for plausibility only' : ''
  return `${manifest.checker ?? ''} checks ${results}${aim}, on the coordinator`
}

/** True if any app that a job has run is only checked for plausibility, so that the job states no confidence. */
export function hasPlausibleResults(spec: Pick<JobSpec, 'app' | 'earlier'>): boolean {
  return [spec, ...(spec.earlier ?? [])].some(({ app }) => isPlausibilityOnly(app.manifest))
}
