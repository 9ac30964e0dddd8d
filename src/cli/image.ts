import { stat } from 'node:fs/promises'
import { dirname, resolve } from 'node:path'
import type { Command } from 'commander'
import type { ApiClient } from '../api/client/api-client.ts'
import { findCoordinator } from '../api/client/connect.ts'
import type { Nightshift } from '../api/client/nightshift.ts'
import { checkNoLink } from '../api/client/sent-files.ts'
import type { ImageView } from '../api/routes/images.ts'
import { readBlock } from '../blocks/block-folder.ts'
import { type BuiltImage, ImageBuilder } from '../images/recipes/image-builder.ts'
import { OWN, type Recipe, readRecipe } from '../images/recipes/recipe.ts'
import { formatReference, parseReference } from '../images/references.ts'
import { type ErrorCode, errorMessage, NightshiftError } from '../model/errors.ts'
import { counted } from '../model/words.ts'
import { ledByLink, placeBehindLink } from '../util/files/folder-files.ts'
import { checkHardLinks } from '../util/files/hard-links.ts'
import { OF_SHELL, openChecked } from '../util/files/other-users.ts'
import { cacheFolder } from '../util/paths.ts'
import { checkExport } from './export-place.ts'
import { requireTrustInRecipe } from './consent.ts'
import { Leaving } from './leaving.ts'
import { addCommand, type Run, withCoordinator } from './options.ts'
import { type CommandOptions, EXIT, formatBytes, printResult, saveOrPrint, printRows, say } from './output.ts'
import { Steps, withByteProgress } from './progress.ts'

export function define(image: Command, run: Run): void {
  const command = (spec: string, description: string): Command => withCoordinator(addCommand(image, spec, description))
  command('list', 'all images the coordinator has').action(run(list))
  command('pull <name>', 'get one from its registry, so that jobs need not wait for it').action(run(pull))
  command('import <file|->', 'take one from an archive made by "docker save", or an OCI layout as tar')
    // the name in a stranger's archive could be that of any image which jobs run
    .requiredOption('--name <name>', 'what jobs call it')
    .action(run(importImage))
  command('build <dir>', 'make one from the image.json or requirements.txt in a folder, without a container engine')
    .option('--name <name>', 'what jobs call it; default what the manifest.json there says')
    .option('--out <file|->', 'write it as an archive, instead of giving it to the coordinator')
    .action(run(build))
  command('export <name>', 'write one as an archive that "docker load" takes')
    .requiredOption('--out <file|->', 'where to write it')
    .action(run(exportImage))
  command('remove <name>', 'remove one').action(run(remove))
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

type PullLine =
  | { readonly bytes: number; readonly total?: number }
  | { readonly image: ImageView }
  | { readonly error: { readonly code: ErrorCode; readonly message: string; readonly remedy?: string } }

/** Lets the coordinator fetch an image, and shows the progress. */
export async function pullImage(
  client: ApiClient,
  name: string,
  signal?: AbortSignal,
  options: { readonly onlyOwn?: boolean } = {}
): Promise<ImageView> {
  const image = await withByteProgress(`getting the image ${name}`, undefined, async counter => {
    for await (const line of client.postLines<PullLine>('/v1/dev/images/pull', { name, ...options }, signal)) {
      if ('error' in line) {
        const { code, message, remedy } = line.error
        throw new NightshiftError(code, message, { remedy })
      }
      if ('image' in line) return line.image
      counter.set(line.bytes, line.total)
    }
    return undefined
  })
  if (image !== undefined) return image
  throw new NightshiftError('NS_E_NO_COORDINATOR', 'the coordinator stopped before the image was complete', {
    remedy: 'try again: the parts that arrived are kept'
  })
}

/** Whether jobs get an image by this name that no registry gives to all. Only a pull tells which one they get. */
export async function isOwnImage(client: ApiClient, name: string, signal?: AbortSignal): Promise<boolean> {
  // also where it is not there yet: a recipe of the user may bring it for this very job
  if (name.startsWith(OWN)) return true
  try {
    return !(await pullImage(client, name, signal, { onlyOwn: true })).isPublic
  } catch (error) {
    // it is public, may be made later, or needs the login of its block
    if (error instanceof NightshiftError && ['NS_E_IMAGE', 'NS_E_UNREACHABLE'].includes(error.code)) return false
    throw error
  }
}

async function importImage(file: string, command: CommandOptions & { readonly name: string }): Promise<void> {
  const client = await findCoordinator(command.data)
  const bytes = file === '-' ? undefined : await sizeOf(file)
  if (client.isElsewhere && file !== '-' && !OF_SHELL.test(file)) {
    const place = await placeBehindLink(file)
    if (place !== undefined) throw ledByLink(file, place)
    await checkHardLinks([file])
  }
  const query = `?name=${encodeURIComponent(command.name)}`
  // all users of the coordinator get it, and one of them may have made a link of this name
  const data = file === '-' ? process.stdin : (await openChecked(file)).createReadStream()
  const image = await withByteProgress(
    'importing the image',
    bytes,
    async counter => await client.putStream<ImageView>(`/v1/dev/images${query}`, counter.count(data))
  )
  printResult(
    command.output,
    image,
    `${image.name} is here: ${formatBytes(image.bytes)} in ${counted(image.layers, 'layer')}, ${image.id}`
  )
}

interface BuildCommand extends CommandOptions {
  readonly name?: string
  readonly out?: string
}

async function build(dir: string, command: BuildCommand): Promise<number> {
  const recipe = await readRecipe(dir)
  if (recipe === undefined)
    throw new NightshiftError('NS_E_IMAGE', `${dir} has neither an image.json nor a requirements.txt`, {
      remedy: 'write one of them; docs/apps.md says how'
    })
  const name = command.name ?? (await readBlock(dir)).block.manifest.platform_config.container
  if (name === undefined)
    throw new NightshiftError('NS_E_USAGE', 'the image has no name', { remedy: 'name it with --name' })
  // workers get it only for a block that its user trusts
  if (command.out === undefined) await checkNoLink(await findCoordinator(command.data), dir, 'local')
  const leaving = new Leaving()
  try {
    const { id, bytes, archive } = await makeImage(name, recipe, leaving.signal)
    if (command.out !== undefined) {
      await saveOrPrint(command.out, async () => archive(name, leaving.signal))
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
  } finally {
    leaving.close()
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
  if (command.out !== '-') await checkExport(client, command.out)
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

/**
 * The recipe of the image that a block's folder names; undefined when the image comes from elsewhere. An engine in the
 * folder of an app may name the app's.
 */
export async function recipeOf(dir: string, container: string | undefined): Promise<Recipe | undefined> {
  if (container?.startsWith(OWN) !== true) return undefined
  const recipe = (await readRecipe(dir)) ?? (await recipeOfApp(dirname(resolve(dir)), container))
  if (recipe !== undefined) return recipe
  throw new NightshiftError('NS_E_IMAGE', `${dir} names the image ${container}, but nothing to make it from`, {
    remedy: `add a requirements.txt or an image.json there, or name an image that does not begin with ${OWN}`
  })
}

/** Only under the app's own name for it: a stranger's block, unpacked there, could take the name of any other image. */
async function recipeOfApp(dir: string, container: string): Promise<Recipe | undefined> {
  const app = await readBlock(dir).catch(() => undefined)
  return app?.block.manifest.platform_config.container === container ? await readRecipe(dir) : undefined
}

/**
 * Makes an image from its recipe, and says what that takes.
 * @throws NS_E_ISOLATION when the user does not trust its folder
 */
export async function makeImage(name: string, recipe: Recipe, signal: AbortSignal): Promise<BuiltImage> {
  // such a folder is listed even to see whether the image is made, and a stranger's may have no end
  if (recipe.models.some(({ folder }) => folder !== undefined)) await requireTrustInRecipe(recipe)
  const steps = new Steps()
  const builder = new ImageBuilder({ cacheDir: cacheFolder(), signal, tell: steps.tell })
  try {
    return await builder.build(recipe, async () => {
      await requireTrustInRecipe(recipe)
      say(`making the image ${name}, once`)
    })
  } finally {
    steps.done()
  }
}

/** Makes the image and gives it to the coordinator, if it does not have just that one. */
export async function bringImage(client: Nightshift, name: string, recipe: Recipe, signal: AbortSignal): Promise<void> {
  const image = await makeImage(name, recipe, signal)
  const full = formatReference(parseReference(name))
  const { images } = await client.get<{ images: readonly { name: string; id: string }[] }>('/v1/dev/images')
  if (images.some(there => there.name === full && there.id === `sha256:${image.id}`)) return
  // nothing was asked where the cache had all layers, but these may be private, and the name that of another image
  await requireTrustInRecipe(recipe)
  await withByteProgress(`giving the image ${name} to the coordinator`, image.bytes, async counter => {
    await client.putStream(
      `/v1/dev/images?name=${encodeURIComponent(full)}`,
      counter.count(image.archive(full, signal))
    )
  })
}
