import { counted, shortPeer } from './labels.ts'

/** Workers that cannot check each other, because they connect from the same address. */
export interface SharedAddress {
  readonly workers: readonly string[]
  /** how many independent hosts there are in all */
  readonly hosts: number
}

export function sharedAddressText({ workers, hosts }: SharedAddress): string {
  return (
    `${workers.length} workers share an address with another, so the pool counts as ${counted(hosts, 'host')}, ` +
    'and checking their results is left to the coordinator'
  )
}

export function sharedAddressRemedy({ workers }: SharedAddress): string {
  return `if you know that different people run them: nightshift node vouch ${workers.map(shortPeer).join(' ')}`
}
