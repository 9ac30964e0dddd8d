import { execFileSync } from 'node:child_process'

/** Unit tests import the source, so they need the generated message types but no build. */
export default function generateWhenChanged(): void {
  execFileSync(process.execPath, ['scripts/build-when-changed.mjs', '--proto'], { stdio: 'inherit' })
}
