import type { SimulatedNetwork } from '../network.ts'
import type { SeededRandom } from '../random.ts'
import type { SimulatedTask, WorkerBehaviour } from '../simulated-worker.ts'

export const ATTACKS = [
  'naive',
  'on-off',
  'paid at once',
  'informed coalition',
  'pairing coalition',
  'quick coalition',
  'copier',
  'no-reveal',
  'selective failure',
  'lying auditor',
  'near miss',
  'invented class',
  'invented CPU',
  'blames state'
] as const
export type Attack = (typeof ATTACKS)[number]

/** Number of results after which an attacker assumes that it is proven. */
export const PROVEN = 20

/**
 * Attack strategies. Banned attackers return under a new identity. A coalition shares its knowledge: the first to get
 * a chunk decides, once proven, whether to cheat, and the others follow, including as verifiers.
 */
export class Attackers {
  readonly #attack: Attack
  readonly #network: Pick<SimulatedNetwork, 'workers'>
  readonly #random: SeededRandom
  readonly #agreed = new Map<number, boolean>()

  constructor(attack: Attack, network: Pick<SimulatedNetwork, 'workers'>, random: SeededRandom) {
    this.#attack = attack
    this.#network = network
    this.#random = random
  }

  behaviour(taskMs: number): WorkerBehaviour {
    switch (this.#attack) {
      case 'naive':
        return { taskMs, lies: true }
      // It computes nothing, so it can only commit to a forgery.
      case 'copier':
        return { taskMs: 1, lies: true }
      case 'on-off':
        return { taskMs, lies: ({ ran }) => ran >= PROVEN && this.#random.fraction() < 0.3 }
      // It cheats so rarely that most batches pass, and collects payment before one fails.
      case 'paid at once':
        return { taskMs, lies: ({ ran }) => ran >= PROVEN && this.#random.fraction() < 0.1, asksForPay: true }
      case 'informed coalition':
        return { taskMs, lies: task => this.#agree(task), coalition: 'us' }
      case 'pairing coalition':
        return { taskMs, lies: ({ chunk }) => this.#pair(chunk), coalition: 'us' }
      case 'quick coalition':
        return { taskMs: Math.ceil(taskMs / 100), lies: true, coalition: 'us' }
      case 'no-reveal':
        return { taskMs, hides: true }
      case 'selective failure':
        return { taskMs, breaks: () => this.#random.fraction() < 0.3 }
      // A higher epoch shows that another worker had the chunk first.
      case 'lying auditor':
        return { taskMs, lies: ({ epoch }) => epoch > 1 }
      // These imitate an honest difference, which costs no strike.
      case 'near miss':
        return { taskMs, lies: task => this.#agree(task), coalition: 'us', missesNarrowly: true }
      case 'blames state':
        return { taskMs, lies: task => this.#agree(task), coalition: 'us', blamesState: true }
      // The first attacks an app of determinism `class`, and the second a container that promises more.
      case 'invented class':
      case 'invented CPU':
        return { taskMs, lies: task => this.#agree(task), coalition: 'us', numericClass: 'invented' }
    }
  }

  /** Cheats from the start, on every chunk shared with an accomplice. */
  #pair(chunk: number): boolean {
    const known = this.#agreed.get(chunk)
    if (known !== undefined) return known
    const members = [...this.#network.workers.values()].filter(
      ({ behaviour, alive }) => alive && behaviour.coalition !== undefined
    )
    const holders = members.filter(({ state }) =>
      [...state.attempts.values()].some(attempt => attempt.id.chunk === chunk)
    )
    const lie = holders.length > 1
    this.#agreed.set(chunk, lie)
    return lie
  }

  #agree({ chunk, ran }: SimulatedTask): boolean {
    const known = this.#agreed.get(chunk)
    if (known !== undefined) return known
    const lie = ran >= PROVEN && this.#random.fraction() < 0.2
    this.#agreed.set(chunk, lie)
    return lie
  }
}
