import { join } from 'node:path'
import type { Nightshift } from './client/nightshift.ts'
import { type BlockDirectory, readBlock } from '../data/blocks/block-directory.ts'
import { blockToSend } from './approval/sharing.ts'
import { pushBlock } from './client/uploads.ts'
import { requireApproval } from './approval/approve.ts'
import {
  blockCapabilities,
  blockReplacement,
  hasVisibleBasename,
  templateCapabilities
} from './approval/capabilities.ts'
import { approveForCluster } from './approval/unsandboxed.ts'
import type { Frontend } from './frontend.ts'

export interface PushOptions {
  readonly force?: boolean
  readonly hidden?: boolean
  readonly selfTest?: boolean
}

/** Approves, self-tests and registers a block, together with the engines that its template refers to. */
export async function pushBlockDir(
  frontend: Frontend,
  client: Nightshift,
  read: BlockDirectory,
  typedPath: string,
  options: PushOptions
) {
  const isApp = read.block.manifest.type === 'app'
  await approveForCluster(frontend, [read], client)
  const dir = await blockToSend(frontend, client, read, options)
  if (isApp && options.selfTest !== false)
    await (await import('./local/self-test.ts')).testExample(frontend, dir, client)
  else if (isApp)
    frontend.say('pushed without a test: jobs will show whether its results are as deterministic as it says')
  const mode = options.force === true ? 'replace' : true
  const pushed = await withPushedEngines(frontend, client, dir, mode, options)
  // The user has seen the directory name, but perhaps not the name in the manifest.
  if (!hasVisibleBasename(typedPath, dir.block.manifest.name))
    await requireApproval(frontend, pushed.dir, async () => await blockReplacement(client, pushed))
  return {
    ...(await pushBlock(client, pushed, mode)),
    templateId: dir.isTemplateOrphaned === true ? undefined : dir.template?.id
  }
}

/** Pushes the engine directories that the template refers to, and replaces those references with tags. */
async function withPushedEngines(
  frontend: Frontend,
  client: Nightshift,
  dir: BlockDirectory,
  mode: true | 'replace',
  options: PushOptions
): Promise<BlockDirectory> {
  if (dir.template === undefined) return dir
  const template = { ...dir.template }
  await requireApproval(
    frontend,
    join(dir.dir, 'template.json'),
    templateCapabilities(join(dir.dir, 'template.json'), { ...template, app: undefined })
  )
  for (const kind of ['partitioner', 'assembler'] as const)
    if (template[kind].startsWith('./')) {
      const engine = await blockToSend(frontend, client, await readBlock(join(dir.dir, template[kind]), kind), options)
      await requireApproval(frontend, engine.dir, blockCapabilities(engine.block))
      await approveForCluster(frontend, [engine], client)
      await requireApproval(frontend, engine.dir, async () => await blockReplacement(client, engine))
      template[kind] = (await pushBlock(client, engine, mode)).tag
    }
  return { ...dir, template }
}
