import { hash } from 'node:crypto'
import { dirname, resolve } from 'node:path'
import type { ApiClient } from './client/api-client.ts'
import type { ImageView } from '../api/routes/images.ts'
import { readBlock } from '../data/blocks/block-directory.ts'
import type { BuiltImage } from '../runtime/images/recipes/image-builder.ts'
import { LOCAL_IMAGE_PREFIX, type Recipe, readRecipe } from '../runtime/images/recipes/recipe.ts'
import { formatReference, parseReference } from '../runtime/images/references.ts'
import { NightshiftError } from '../model/errors.ts'
import { cacheDirectory } from '../util/paths.ts'
import type { Frontend } from './frontend.ts'
import { approveBuild } from './approval/approve.ts'
import type { ImageModels } from '../runtime/images/recipes/models.ts'
import { encodeListing } from '../storage/pieces/listing.ts'
import { ignoreCodes } from '../util/fallible.ts'
import { importImage, uploadStreamedArchive } from './assets/upload-image.ts'
import { ASSETS_PATH, uploadTree } from './assets/upload-tree.ts'
import { followPull } from './client/pull-progress.ts'

/** Operations that pull, build and upload images. */
export function imageTools(frontend: Frontend) {
  /** Has the coordinator pull an image, and reports progress. */
  async function pullImage(
    client: ApiClient,
    name: string,
    signal?: AbortSignal,
    options: { readonly onlyOwn?: boolean } = {}
  ): Promise<ImageView> {
    const call = { path: '/v1/dev/images/pull', body: { name, ...options }, what: `getting the image ${name}` }
    return await followPull<'image', ImageView>(frontend, client, { ...call, key: 'image' }, signal)
  }

  /**
   * Builds an image from its recipe, and reports progress.
   * @throws NS_E_ISOLATION if the user does not approve the recipe's directory
   */
  async function makeImage(name: string, recipe: Recipe, signal: AbortSignal): Promise<BuiltImage> {
    // Even the cache lookup walks a model directory, and an untrusted one may be unbounded.
    if (recipe.models.some(({ folder }) => folder !== undefined)) await approveBuild(frontend, recipe.dir, 'image')
    // its HTTP client is a megabyte of code, which most jobs need not load
    const { ImageBuilder } = await import('../runtime/images/recipes/image-builder.ts')
    const steps = frontend.steps()
    const builder = new ImageBuilder({ cacheDir: cacheDirectory(), signal, report: steps.report })
    try {
      return await builder.build(recipe, async () => {
        await approveBuild(frontend, recipe.dir, 'image')
        frontend.say(`building the image ${name}, once`)
      })
    } finally {
      steps.done()
    }
  }

  /** Builds the image, and uploads what the coordinator lacks of it and of its models. */
  async function bringImage(client: ApiClient, name: string, recipe: Recipe, signal: AbortSignal): Promise<void> {
    const image = await makeImage(name, recipe, signal)
    const full = formatReference(parseReference(name))
    const version = image.models && hash('sha256', encodeListing(image.models.files))
    const { images } = await client.get<{ images: readonly ImageView[] }>('/v1/dev/images')
    const alike = images.filter(there => there.id === `sha256:${image.id}`)
    if (alike.some(there => there.name === full && there.models === version)) return
    // Cached layers needed no approval, but they may be private, and the name may be another image's.
    await approveBuild(frontend, recipe.dir, 'image')
    const models = image.models && (await pushModels(client, name, image.models, signal))
    const upload = { name: full, models }
    // the coordinator may have dropped it meanwhile
    const from = { id: image.id }
    if (alike.length > 0 && (await importImage(client, { ...upload, from }).catch(ignoreCodes('NS_E_IMAGE')))) return
    await uploadStreamedArchive(client, image.archive(full, signal), { ...upload, frontend, signal })
  }

  async function pushModels(client: ApiClient, name: string, { files, origins }: ImageModels, signal: AbortSignal) {
    const label = `/models of ${name}`.slice(0, 256)
    const version = await uploadTree(client, files, { frontend, what: label, signal })
    await client.within(signal).post(ASSETS_PATH, { version, label })
    return { version, ...(origins.length > 0 && { origins }) }
  }

  /** Pulls an image, or builds it from the recipe in a directory. */
  async function provideImage(
    client: ApiClient,
    name: string,
    dir: string | undefined,
    signal: AbortSignal
  ): Promise<void> {
    if (dir === undefined) {
      await pullImage(client, name, signal)
      return
    }
    const recipe = await readRecipe(dir)
    if (recipe === undefined)
      throw new NightshiftError('NS_E_IMAGE', `${dir} has neither an image.json nor a requirements.txt`, {
        remedy: 'write one of them there; docs/bring-your-own.md says how'
      })
    await bringImage(client, name, recipe, signal)
  }

  return { pullImage, makeImage, bringImage, provideImage }
}

export async function holdsImage(client: ApiClient, name: string): Promise<boolean> {
  const full = formatReference(parseReference(name))
  const { images } = await client.get<{ images: readonly { name: string }[] }>('/v1/dev/images')
  return images.some(image => image.name === full)
}

/**
 * Returns the recipe of a block's image, or undefined if the image is not built locally. An engine inside an app's
 * directory may use the app's recipe.
 * @param isHeld whether the image exists already, in which case the block needs no recipe
 */
export async function recipeOf(
  dir: string,
  container: string | undefined,
  isHeld?: () => Promise<boolean>
): Promise<Recipe | undefined> {
  if (container?.startsWith(LOCAL_IMAGE_PREFIX) !== true) return undefined
  const recipe = (await readRecipe(dir)) ?? (await recipeOfApp(dirname(resolve(dir)), container))
  if (recipe !== undefined || (await isHeld?.()) === true) return recipe
  throw new NightshiftError('NS_E_IMAGE', `${dir} names the image ${container}, but has no recipe for it`, {
    remedy: `add a requirements.txt or image.json, or name an image that does not begin with ${LOCAL_IMAGE_PREFIX}`
  })
}

/** Requires the app's own image name, or an untrusted block unpacked there could replace any other image. */
async function recipeOfApp(dir: string, container: string): Promise<Recipe | undefined> {
  const app = await readBlock(dir).catch(() => undefined)
  return app?.block.manifest.platform_config.container === container ? await readRecipe(dir) : undefined
}
