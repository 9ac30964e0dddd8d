import { installLines, isUpgrade, isValidOffer } from '../model/bundle.ts'
import { isNewer, versionOfAgent } from '../model/versions.ts'
import type { Hello } from '../protocol/control.ts'
import type { WorkerState } from './state.ts'

/** A lab whose release is later than this machine's. */
export interface UpgradeNotice {
  readonly coordinator: string
  readonly version: string
  /** for the owner to paste; empty unless the lab offers a later bundle for this architecture */
  readonly lines: readonly string[]
}

/**
 * What the labs' latest Hellos say about upgrading, whether or not a connection followed. It listens only to labs that
 * the owner has chosen, since anyone else could offer a program too.
 */
export class UpgradeNotices {
  readonly #state: Pick<WorkerState, 'config'>
  readonly #ownVersion: string
  readonly #notices = new Map<string, UpgradeNotice>()

  constructor(state: Pick<WorkerState, 'config'>, ownVersion: string) {
    this.#state = state
    this.#ownVersion = ownVersion
  }

  /** Returns the notice that this Hello gives, if any. */
  record(coordinator: string, { agent, bundle }: Hello): UpgradeNotice | undefined {
    this.#notices.delete(coordinator)
    const version = versionOfAgent(agent)
    if (!this.#isChosen(coordinator) || version === undefined || !isNewer(version, this.#ownVersion)) return undefined
    const { arch } = this.#state.config.hardware
    const isOffered = bundle !== undefined && isValidOffer(bundle) && isUpgrade(bundle, this.#ownVersion, arch)
    const notice = { coordinator, version, lines: isOffered ? installLines(bundle) : [] }
    this.#notices.set(coordinator, notice)
    return notice
  }

  list(): readonly UpgradeNotice[] {
    return this.#notices
      .values()
      .filter(({ coordinator }) => this.#isChosen(coordinator))
      .toArray()
  }

  #isChosen(coordinator: string): boolean {
    return this.#state.config.lentTo?.has(coordinator) === true
  }
}
