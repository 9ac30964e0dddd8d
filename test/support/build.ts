import { execFileSync } from 'node:child_process'

/** Rebuilds dist/ if it is stale, since many tests run the built CLI. */
export default function buildWhenChanged(): void {
  execFileSync(process.execPath, ['scripts/build-when-changed.mjs'], { stdio: 'inherit' })
}
