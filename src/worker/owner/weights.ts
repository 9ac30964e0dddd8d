import type { OwnerRules } from '../../model/owner-rules.ts'

/** The part of a worker's state that holds its owner's weights. */
export interface Weighted {
  readonly owner: { readonly rules?: Pick<OwnerRules, 'weights'> | undefined }
}

/** @param key a coordinator's peer id, or a `shareKey` */
export function labWeightOf({ owner }: Weighted, key: string): number {
  return statedWeight({ owner }, key) ?? 1
}

/**
 * Whose share of the machine a task uses. Untrusted coordinators on one host have one share together, against Sybil
 * attacks, unless the owner has given one a weight.
 */
export function shareKey(state: Weighted, task: { readonly coordinator: string; readonly charged: string }): string {
  return statedWeight(state, task.coordinator) === undefined ? task.charged : task.coordinator
}

function statedWeight({ owner: { rules } }: Weighted, key: string): number | undefined {
  return rules !== undefined && Object.hasOwn(rules.weights, key) ? rules.weights[key] : undefined
}
