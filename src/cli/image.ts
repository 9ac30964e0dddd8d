import { stat } from 'node:fs/promises'
import type { Command } from 'commander'
import { findCoordinator } from '../sdk/client/connect.ts'
import type { ImageView } from '../api/routes/images.ts'
import { readBlock } from '../data/blocks/block-directory.ts'
import { readRecipe } from '../runtime/images/recipes/recipe.ts'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import { counted } from '../model/labels.ts'
import { imageTools } from '../sdk/images.ts'
import { TERMINAL } from './terminal.ts'
import { WaitController } from './wait-controller.ts'
import { coordinatorCommands, type Run } from './options.ts'
import { type CommandOptions, EXIT, type OutCommand, printResult, printRows, saveOrPrint, say } from './output.ts'
import { formatBytes } from '../util/format.ts'
import { withByteProgress } from './progress.ts'
import { openChecked } from '../fs/read-file.ts'
import { uploadArchive } from '../sdk/assets/upload-image.ts'

export function define(image: Command, run: Run): void {
  const command = coordinatorCommands(image)
  command('list', "list the coordinator's images").action(run(list))
  command('pull <name>', 'pull an image from its registry ahead of a job').action(run(pull))
  command('import <file|->', 'import a "docker save" archive or an OCI layout tar')
    // Required, because the name in an untrusted archive could shadow an image that jobs use.
    .requiredOption('--name <name>', 'image name')
    .action(run(importImage))
  command('build <dir>', 'build an image from image.json or requirements.txt, without a container engine')
    .option('--name <name>', 'image name; default: from manifest.json')
    .option('--out <file|->', 'write an archive instead of uploading to the coordinator')
    .action(run(build))
  command('export <name>', 'export an image for "docker load"')
    .requiredOption('--out <file|->', 'output file')
    .action(run(exportImage))
  command('remove <name>', 'remove an image').action(run(remove))
}

async function list(command: CommandOptions): Promise<void> {
  const { images } = await (
    await findCoordinator(command.data)
  ).get<{ images: readonly (ImageView & { readonly origin: string })[] }>('/v1/dev/images')
  printRows(command.output, 'images', images, {
    image: row => row.name,
    id: row => row.id.slice(7, 19),
    size: row => formatBytes(row.bytes),
    architecture: row => row.architecture,
    from: row => row.origin
  })
}

async function pull(name: string, command: CommandOptions): Promise<void> {
  const image = await pullImage(await findCoordinator(command.data), name)
  printResult(command.output, image, `${image.name} is here: ${formatBytes(image.bytes)}, ${image.id}`)
}

async function importImage(file: string, command: CommandOptions & { readonly name: string }): Promise<void> {
  const client = await findCoordinator(command.data)
  const bytes = file === '-' ? undefined : await sizeOf(file)
  const query = `?name=${encodeURIComponent(command.name)}`
  const stream = async (): Promise<ImageView> => {
    // Every user of the coordinator can read the image, and one of them may have planted a symlink at this path.
    const data = file === '-' ? process.stdin : (await openChecked(file)).createReadStream()
    return await withByteProgress(
      'importing the image',
      bytes,
      async counter => await client.putStream<ImageView>(`/v1/dev/images${query}`, counter.count(data))
    )
  }
  // On this machine, sending the layers costs less than finding out which are there.
  const isInPieces = client.isElsewhere && file !== '-' && (await stat(file)).isFile()
  const upload = { name: command.name, frontend: TERMINAL, signal: new AbortController().signal }
  const image = isInPieces ? await uploadArchive(client, file, upload) : await stream()
  const { differences } = await client.get<{ readonly differences: readonly string[] }>(
    `/v1/dev/images/differences${query}`
  )
  for (const text of differences) say(`note: unlike in Docker, ${text}`)
  printResult(
    command.output,
    { ...image, differences },
    `${image.name} is here: ${formatBytes(image.bytes)} in ${counted(image.layers, 'layer')}, ${image.id}`
  )
}

async function build(dir: string, command: OutCommand & { readonly name?: string }): Promise<number> {
  const recipe = await readRecipe(dir)
  if (recipe === undefined)
    throw new NightshiftError('NS_E_IMAGE', `${dir} has neither an image.json nor a requirements.txt`, {
      remedy: 'write one of them; docs/apps.md says how'
    })
  const name = command.name ?? (await readBlock(dir)).block.manifest.platform_config.container
  if (name === undefined)
    throw new NightshiftError('NS_E_USAGE', 'the image has no name', { remedy: 'name it with --name' })
  using leaving = new WaitController()
  try {
    const { id, bytes, archive } = await makeImage(name, recipe, leaving.signal)
    if (command.out !== undefined) {
      await saveOrPrint(command.out, async () => archive(name, leaving.signal, true))
      if (command.out !== '-')
        printResult(command.output, { name, id, bytes, out: command.out }, `${name} is in ${command.out}`)
      return EXIT.done
    }
    await bringImage(await findCoordinator(command.data), name, recipe, leaving.signal)
    printResult(command.output, { name, id, bytes }, `the coordinator has ${name} now: ${formatBytes(bytes)}`)
    return EXIT.done
  } catch (error) {
    if (!leaving.signal.aborted) throw error
    say('you stopped the command; parts that were finished are kept')
    return leaving.exitCode
  }
}

async function sizeOf(file: string): Promise<number> {
  try {
    return (await stat(file)).size
  } catch (error) {
    throw new NightshiftError('NS_E_INPUT_UNREADABLE', `cannot read ${file}: ${errorMessage(error)}`, {
      remedy: 'make the archive with "docker save NAME > FILE"'
    })
  }
}

async function exportImage(name: string, command: CommandOptions & { readonly out: string }): Promise<void> {
  const client = await findCoordinator(command.data)
  await saveOrPrint(
    command.out,
    async () => await client.stream(`/v1/dev/images/archive?name=${encodeURIComponent(name)}`)
  )
  if (command.out === '-') return
  const { size } = await stat(command.out)
  printResult(
    command.output,
    { name, out: command.out, bytes: size },
    `${name} is in ${command.out} (${formatBytes(size)}): ` +
      '"docker load", "podman load" and "nightshift image import" take it'
  )
}

async function remove(name: string, command: CommandOptions): Promise<void> {
  await (await findCoordinator(command.data)).delete(`/v1/dev/images?name=${encodeURIComponent(name)}`)
  printResult(command.output, { removed: name }, `${name} is removed`)
}

/** Image operations with terminal progress and build approval. */
export const { pullImage, makeImage, bringImage, provideImage } = imageTools(TERMINAL)
