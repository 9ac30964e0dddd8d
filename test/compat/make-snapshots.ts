// Records the public surface of a release. Run it once per release, on a built checkout of that release:
//
//   npx tsx test/compat/make-snapshots.ts COMMIT CHECKOUT [PART...]
//
// Then add it to RELEASES in ../upgrade/releases.ts. Never edit a snapshot to make a test pass.
import { resolve } from 'node:path'
import { declaredSurface } from './surface/declared.ts'
import { outputSurface } from './surface/output.ts'
import { writeSnapshot } from './surface/surface.ts'

const [release, checkout, ...parts] = process.argv.slice(2)
if (release === undefined || checkout === undefined) throw new Error('usage: COMMIT CHECKOUT [PART...]')
const root = resolve(checkout)
const wants = (part: string): boolean => parts.length === 0 || parts.includes(part)

if (wants('declared')) await writeSnapshot(release, 'declared', await declaredSurface(root))
if (wants('types')) await writeSnapshot(release, 'types', (await import('./surface/types.ts')).typeSurface(root))
if (wants('output')) await writeSnapshot(release, 'output', await outputSurface(root))
