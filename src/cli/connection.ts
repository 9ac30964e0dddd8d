import type { ApiClient } from '../sdk/client/api-client.ts'
import { say } from './output.ts'

/** The query of an address, from the fields that are defined. */
export function queryOf(fields: Readonly<Record<string, string | number | boolean | undefined>>): string {
  const known = Object.entries(fields).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]]))
  return new URLSearchParams(known).toString()
}

/** Says where data goes when it leaves this machine: a login counts whenever no coordinator runs here. */
export function sayElsewhere({ isElsewhere, url }: ApiClient): void {
  if (isElsewhere) say(`this goes to ${url}, where you are logged in`)
}

/** Says once why a command waits. */
export function sayAway({ message }: Error): void {
  say(awayText(message))
}

export function awayText(message: string): string {
  return `${message}\n  waiting until it is back; Ctrl-C ends the waiting`
}
