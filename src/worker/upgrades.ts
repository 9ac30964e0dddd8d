import { installLines, isUpgrade } from '../model/bundle.ts'
import { isNewer } from '../model/versions.ts'
import type { WorkerState } from './state.ts'

/** A lab whose release is later than this machine's. */
export interface UpgradeNotice {
  readonly coordinator: string
  readonly version: string
  /** for the owner to paste; empty unless the lab offers a later bundle for this architecture */
  readonly lines: readonly string[]
}

/** Only labs that the owner has chosen, since anyone else could offer a program too. */
export function upgradeNotices({ coordinators, config }: WorkerState, own: string): readonly UpgradeNotice[] {
  return [...coordinators.values()].flatMap(({ peer, version, bundle }) => {
    if (config.lentTo?.has(peer) !== true || version === undefined || !isNewer(version, own)) return []
    const isOffered = bundle !== undefined && isUpgrade(bundle, own, config.hardware.arch)
    return [{ coordinator: peer, version, lines: isOffered ? installLines(bundle) : [] }]
  })
}
