// Finds out whether an app can run differently under the rules of 0.5; see model/run-rules.ts.
import { type Block, hasShell } from '../../model/block.ts'
import type { JobSpec } from '../../model/job.ts'
import type { BlobStore } from '../../model/services.ts'
import { rawSettingsOf, settingsOf } from '../../runtime/containers/image-setup.ts'
import { entryCommands, MAX_SHEBANG_BYTES } from '../../runtime/entry-commands.ts'
import { APP_DIR, overriddenDefaults } from '../../runtime/task-layout.ts'
import { allBytes } from '../../model/files.ts'

/** Returns the app with `imageOverrides` set if it needs the current rules. */
export async function withRuleDifferences(blobs: BlobStore, app: Block, images: JobSpec['images']): Promise<Block> {
  const { platform, platform_config: config, device_requirements: needs, entrypoint } = app.manifest
  if (!hasShell(platform) || config.rules !== undefined) return app
  const read = async (sha256: string, end?: number): Promise<Buffer> => await allBytes(blobs.open(sha256, { end }))
  const script = app.files.find(({ path }) => path === entrypoint)
  const head = script === undefined ? '' : String(await read(script.sha256, MAX_SHEBANG_BYTES))
  const [command, usual] = [head, ''].map(text => entryCommands(entrypoint, text)[0]?.join(' '))
  const hasOwnShell = command !== usual && command !== `/bin/${usual}`
  const image = images?.[app.hash]
  // the job's first run reports an unreadable image
  const raw =
    image === undefined
      ? {}
      : await read(image.config.sha256)
          .then(rawSettingsOf)
          .catch(() => ({}))
  const { env, workdir = APP_DIR, volumes, user } = settingsOf(raw)
  const movesStart = app.files.length === 1 && workdir !== APP_DIR
  const imageOverrides = [...overriddenDefaults(env, needs.min_cpu), ...(movesStart ? ['WORKDIR'] : [])]
  const hasOwnFiles = volumes.length > 0 || (user ?? env['HOME']) !== undefined
  return hasOwnShell || hasOwnFiles || imageOverrides.length > 0 ? { ...app, imageOverrides } : app
}
