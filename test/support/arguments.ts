import { readdirSync, readFileSync } from 'node:fs'

/** Command lines that contain `text`. Any local user can read them. */
export function argumentsWith(text: string): readonly string[] {
  return readdirSync('/proc')
    .filter(name => /^\d+$/.test(name))
    .map(pid => {
      try {
        return readFileSync(`/proc/${pid}/cmdline`, 'utf8')
      } catch {
        // The process has exited.
        return ''
      }
    })
    .filter(line => line.includes(text))
}
