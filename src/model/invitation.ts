import { NightshiftError } from './errors.ts'
import { shortPeer } from './labels.ts'
import { MAX_PUBLIC_NAME_CHARS } from './lab-page.ts'

export const INVITATION_PREFIX = 'nsinvite_'
export const LOGIN_CODE_PREFIX = 'nslogin_'

const MAX_NAME_CHARS = 64
export const MAX_DESCRIPTION_CHARS = 500

/** How to reach a coordinator over libp2p. The peer id authenticates it, so no certificate is needed. */
export interface Contact {
  readonly name: string
  readonly peer: string
  /** multiaddrs without the coordinator's peer id, most useful first */
  readonly addresses: readonly string[]
  /** key of its private network, in hex */
  readonly networkKey?: string | undefined
}

/** A coordinator chooses its own name, so it is reduced to one line of visible characters. */
export function coordinatorName(given: string): string {
  return Array.from(visibleLine(given)).slice(0, MAX_NAME_CHARS).join('').trim()
}

/** What a volunteer sees of a coordinator's or an app's description: its start, as one line of visible characters. */
export function descriptionLine(given = ''): string {
  return visibleLine(given.slice(0, MAX_DESCRIPTION_CHARS))
}

/** The name of a contributor or a team as it is ranked; undefined if nothing visible is left. */
export function publicNameOf(given = ''): string | undefined {
  return Array.from(visibleLine(given)).slice(0, MAX_PUBLIC_NAME_CHARS).join('').trim() || undefined
}

/**
 * Captures emoji sequences, and the joiners that shape the letters of scripts such as Persian and Sinhala. It takes
 * 50 ms to compile, so it is no literal, which every command would pay for.
 */
const KEPT_OR_CONTROL = String.raw`(\p{RGI_Emoji}|(?<=[\p{L}\p{M}])[\u200c\u200d])|\p{C}`
let keptOrControl: RegExp | undefined

export function visibleLine(text: string): string {
  const line = text.replaceAll(/\s+/g, ' ')
  if (!/\p{C}/u.test(line)) return line.trim()
  keptOrControl ??= new RegExp(KEPT_OR_CONTROL, 'gv')
  return line.replaceAll(keptOrControl, '$1').trim()
}

/** "Glacier lab (1S63hNAg)". The id is always shown, because anyone can take any name. */
export function coordinatorLabel(peer: string, name = ''): string {
  return name === '' ? shortPeer(peer) : `${name} (${shortPeer(peer)})`
}

/** The addresses to dial, each of which ends in the coordinator's peer id. */
export function dialAddresses({ peer, addresses }: Pick<Contact, 'peer' | 'addresses'>): readonly string[] {
  return addresses.map(address => `${address}/p2p/${peer}`)
}

/** What a worker's key signs to log in. It names the coordinator, which therefore cannot replay it at another. */
export function loginStatement(coordinator: string, invitationId: string): Uint8Array {
  return new TextEncoder().encode(`nightshift/login/1 ${coordinator} ${invitationId}`)
}

/** The jobs and apps of a private coordinator were never filtered for untrusted peers, so it cannot be opened. */
export function privateCoordinatorError(): NightshiftError {
  return new NightshiftError('NS_E_INVITATION', 'this coordinator is a private network for your own machines', {
    remedy:
      'start a public one beside it with "nightshift invite --data ~/public --name NAME", ' +
      'and pass the same --data to the commands that should use it'
  })
}
