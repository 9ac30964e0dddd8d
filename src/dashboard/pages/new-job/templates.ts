import type { DataLocation } from '../../../model/block.ts'
import type { CatalogItem } from '../../data.ts'
import type { Values } from '../../parts/schema-form.tsx'
import { dataSourceFields, type Draft, EMPTY } from './draft.ts'

export interface FormTemplate extends Pick<Draft, 'app' | 'partitioner' | 'assembler' | 'params'> {
  readonly id: string
  readonly owner: string
  /** the name of the app that it was pushed with */
  readonly cameWith?: string
  readonly config?: Values
  readonly dataSource?: DataLocation | null
}

const strictnessOf = (trust: unknown): number => ['verified', 'private', 'local'].findIndex(level => level === trust)

/** The engines, parameters and settings that a template gives a draft. */
function defaultsOf(draft: Draft, template: FormTemplate, all: readonly FormTemplate[]): Partial<Draft> {
  const { partitioner, assembler, params, config = {} } = template
  // Never relax the trust level: its field is collapsed, so the change would go unnoticed.
  const { trust, budget } = draft.config
  const isKept = strictnessOf(trust) > strictnessOf(config['trust'])
  // Keep a typed budget: a member's template has none, and the default may be much higher.
  const isTyped = budget !== undefined && budget !== all.find(({ id }) => id === draft.template)?.config?.['budget']
  return {
    partitioner,
    assembler,
    params: { ...EMPTY.params, ...params },
    config: { ...config, ...(isKept ? { trust } : {}), ...(isTyped ? { budget } : {}) }
  }
}

export function withTemplate(draft: Draft, template: FormTemplate, all: readonly FormTemplate[]): Draft {
  const { id, app, dataSource } = template
  return {
    ...draft,
    ...defaultsOf(draft, template, all),
    template: id,
    app,
    assets: {},
    ...dataSourceFields(dataSource)
  }
}

/** Chooses an app with the template that came with it, as `job run` does. The data stays the user's choice. */
export function withApp(draft: Draft, app: CatalogItem | undefined, all: readonly FormTemplate[]): Draft {
  const own = all.find(({ cameWith, owner }) => app !== undefined && cameWith === app.name && owner === app.owner)
  const chosen = { ...draft, template: '', app: app?.id ?? '', assets: {} }
  if (own === undefined) return { ...chosen, params: { ...draft.params, app: {} } }
  const defaults = defaultsOf(draft, own, all)
  return { ...chosen, ...defaults, config: { ...draft.config, ...defaults.config } }
}
