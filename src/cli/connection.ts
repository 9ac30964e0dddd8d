import { say } from './output.ts'

/** Builds a query string, omitting undefined fields. */
export function queryOf(fields: Readonly<Record<string, string | number | boolean | undefined>>): string {
  const known = Object.entries(fields).flatMap(([name, value]) => (value === undefined ? [] : [[name, String(value)]]))
  return new URLSearchParams(known).toString()
}

/** Reports that the coordinator is unreachable and the command is waiting. */
export function noteCoordinatorOffline({ message }: Error): void {
  say(coordinatorOfflineText(message))
}

export function coordinatorOfflineText(message: string): string {
  return `${message}\n  waiting until it is back; press Ctrl-C to cancel`
}
