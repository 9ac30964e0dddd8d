import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { basename, posix, resolve } from 'node:path'
import type { Nightshift } from '../../api/client/nightshift.ts'
import { checkNoLink } from '../../api/client/sent-files.ts'
import { ownImage, readRecipe } from '../../images/recipes/recipe.ts'
import type { Manifest } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { fileText } from '../../util/files/other-users.ts'
import { bringImage, pullImage } from '../image.ts'
import type { LocalFile } from './files.ts'
import type { MapCommand } from './options.ts'
import type { PreparedMap } from './prepare.ts'
import { commandText, SHELL } from '../../sdk/template/replacement.ts'

/** The manifest of the app that runs these commands. */
export async function mapManifest(prepared: PreparedMap, options: MapCommand): Promise<Manifest> {
  const { image, network, cores, memory } = options
  return {
    name: `map-${programOf(prepared)
      .replaceAll(/[^A-Za-z0-9_-]+/g, '-')
      .slice(0, 50)}`,
    version: '1.0',
    type: 'app',
    description: commandText(prepared.template.words).slice(0, 4096),
    entrypoint: 'main.sh',
    platform: image === undefined ? 'host' : 'docker',
    platform_config: {
      ...(image === undefined ? await neededTools(prepared) : { container: imageName(image) }),
      ...(network === true || prepared.isOnline ? { network: 'egress' } : {})
    },
    device_requirements: { min_cpu: cores, min_memory: memory },
    determinism: mayGoToOthers(options) ? 'bitwise' : 'none'
  }
}

/** The first word of the command, for names. */
export function programOf({ template }: PreparedMap): string {
  const [first = ''] = (template.words[0] ?? '').trim().split(/\s+/)
  return first.slice(first.lastIndexOf('/') + 1) || 'command'
}

/** Whether machines of others may run commands; then their results are checked. */
export function mayGoToOthers({ trust }: Pick<MapCommand, 'trust'>): boolean {
  return trust === 'open' || trust === 'verified'
}

const MOST = 32

/**
 * What a machine must have, so that the commands go only where they can run, as far as that is certain: the programs of
 * a shell line may be anything.
 */
export async function neededTools({ commands, base }: PreparedMap) {
  const first = new Set(commands.map(({ command }) => command.words[0] ?? ''))
  const programs = [...first].filter(word => word !== SHELL && /^[\w.+-]+$/.test(word))
  const scripts = base.filter(({ path }) => path.endsWith('.py'))
  const modules = new Set((await Promise.all(scripts.map(importsOf))).flat())
  for (const { path } of scripts) modules.delete(posix.basename(path, '.py'))
  return { programs: programs.slice(0, MOST), python_modules: [...modules].slice(0, MOST) }
}

/** Modules that a script cannot do without: an import inside of something may be optional. */
async function importsOf({ hostPath }: LocalFile): Promise<readonly string[]> {
  const text = await fileText(hostPath)
  return [...text.matchAll(/^(?:import|from)[ \t]+([\w., \t]+)/gm)].flatMap(([line, names = '']) =>
    (line.startsWith('from') ? [names.split(/\s/)[0] ?? ''] : names.split(','))
      .map(name => name.trim().split(/[.\s]/)[0] ?? '')
      .filter(name => name !== '')
  )
}

/** `--image` names an image, or a folder that says what to make one of. No image's name begins like a path. */
function isFolder(image: string): boolean {
  return /^\.{0,2}\/|^\.{1,2}$/.test(image)
}

/** Whether the commands run in an image that is not made from a folder which the user trusts. */
export function isInOthersImage({ image }: Pick<MapCommand, 'image'>): boolean {
  return image !== undefined && !isFolder(image)
}

/** What a manifest calls the image. */
function imageName(image: string): string {
  if (!isFolder(image)) return image
  const folder = resolve(image)
  const name = basename(folder).replaceAll(/^\W+|\W+$/g, '')
  // another folder may have the same name
  const place = createHash('sha256').update(folder).digest('hex').slice(0, 8)
  return ownImage(`${name === '' ? 'map' : name}-${place}`)
}

/**
 * Sees to it that the coordinator has the image.
 * @throws NS_E_IMAGE, or NS_E_USAGE where others would get it of a folder that a link leads away to
 */
export async function provideImage(
  client: Nightshift,
  image: string,
  signal: AbortSignal,
  trust = 'private'
): Promise<void> {
  if (!isFolder(image)) {
    await pullImage(client, image, signal)
    return
  }
  if (existsSync(image)) await checkNoLink(client, image, trust)
  const recipe = await readRecipe(image)
  if (recipe === undefined)
    throw new NightshiftError('NS_E_IMAGE', `${image} has neither an image.json nor a requirements.txt`, {
      remedy: 'write one of them there; docs/bring-your-own.md says how'
    })
  await bringImage(client, imageName(image), recipe, signal)
}
