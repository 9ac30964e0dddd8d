/** How a worker treats one coordinator. */
export interface CoordinatorPolicy {
  /** its debt is capped, and unpaid work lowers the cap */
  readonly limitsCredit: boolean
  /** it is refused work once its audits or verdicts look unfair */
  readonly enforcesFairness: boolean
  /** its bids, queued tasks and stored results are subject to the quotas for untrusted peers */
  readonly enforcesQuotas: boolean
  /** it must send content once before its tasks may use a cached copy */
  readonly requiresProofOfPossession: boolean
  /** it may use what is reserved for the owner: host programs, persistent caches, egress and load reports */
  readonly hasOwnerAccess: boolean
}

const OWNER: CoordinatorPolicy = {
  limitsCredit: false,
  enforcesFairness: false,
  enforcesQuotas: false,
  requiresProofOfPossession: false,
  hasOwnerAccess: true
}
const UNTRUSTED: CoordinatorPolicy = {
  limitsCredit: true,
  enforcesFairness: true,
  enforcesQuotas: true,
  requiresProofOfPossession: true,
  hasOwnerAccess: false
}

export function coordinatorPolicy(
  { config }: { readonly config: { readonly own?: ReadonlySet<string> } },
  coordinator: string
): CoordinatorPolicy {
  return config.own?.has(coordinator) === true ? OWNER : UNTRUSTED
}
