import { existsSync, openSync } from 'node:fs'
import { realpath, stat } from 'node:fs/promises'
import { basename, dirname, isAbsolute, join, resolve } from 'node:path'
import { createInterface } from 'node:readline/promises'
import { ReadStream } from 'node:tty'
import { isDeepStrictEqual } from 'node:util'
import type { ApiClient } from '../sdk/client/api-client.ts'
import { isUnisolated, staysInContainer } from '../sdk/client/isolation.ts'
import type { Nightshift } from '../sdk/client/nightshift.ts'
import { goesToOthers } from '../sdk/client/sent-files.ts'
import type { BlockFolder } from '../data/blocks/block-folder.ts'
import { choosePlatform } from '../runtime/platform-choice.ts'
import { detectIsolation, sandboxProblem } from '../runtime/sandbox/isolation.ts'
import type { Recipe } from '../runtime/images/recipes/recipe.ts'
import { addressOf, isRemote } from '../model/address.ts'
import { askedForBy, type DataLocation, type Template } from '../model/block.ts'
import { withoutMoney } from '../model/bytechip.ts'
import { asNightshiftError, NightshiftError } from '../model/errors.ts'
import { folderContains } from '../fs/other-users.ts'
import { printable, say } from './output.ts'
import { namedPlaces, TRUSTED, trustedPlace, trustFolder, trustForNow, trustIn } from '../sdk/trusted-folders.ts'

/** True after `--yes`, or when the user says so. */
export async function confirmed({ yes }: { readonly yes?: boolean }, question: string): Promise<boolean> {
  if (yes === true) return true
  if (!process.stdin.isTTY)
    throw new NightshiftError('NS_E_USAGE', 'this needs a confirmation, and there is no terminal to ask at', {
      remedy: 'add --yes to go on without a question'
    })
  if (await answersYes(question)) return true
  say('nothing was changed')
  return false
}

/** Asks at the terminal. There must be one. */
async function answersYes(question: string, input: ReadStream = process.stdin): Promise<boolean> {
  const dialog = createInterface({ input, output: process.stderr })
  try {
    return /^y(es)?$/i.test((await dialog.question(`${printable(question)} [y/N] `)).trim())
  } finally {
    dialog.close()
    if (input !== process.stdin) input.destroy()
  }
}

/** What the user types, also where standard input is data, as with `--input -`. Undefined without a terminal. */
function keyboard(): ReadStream | undefined {
  if (process.stdin.isTTY) return process.stdin
  try {
    return process.stderr.isTTY ? new ReadStream(openSync('/dev/tty', 'r')) : undefined
  } catch {
    return undefined
  }
}

/** Asks at the terminal. Without one, the answer is no. */
export async function saysYes(question: string): Promise<boolean> {
  const input = keyboard()
  return input !== undefined && (await answersYes(question, input))
}

/** Says what apps may do on a machine that cannot isolate them. Says nothing on any other. */
export async function warnOfApps(): Promise<void> {
  const problem = await sandboxProblem()
  if (problem === undefined) return
  say(`this machine cannot isolate apps (${problem.cause}): this app can do everything you can`)
  say(`  to get a sandbox: ${problem.remedy}`)
}

/**
 * Asks before blocks from folders run in a test cluster, which takes all apps of its user, on a machine that cannot
 * isolate them.
 * @param blocks folders, and tags of others
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustToRun(blocks: readonly (string | BlockFolder)[]): Promise<void> {
  if ((await detectIsolation()) !== 'namespaces') await askToRun(blocks, 'without isolation')
}

async function askToRun(blocks: readonly (string | BlockFolder)[], how: string): Promise<void> {
  for (const block of blocks)
    if (typeof block !== 'string' && !staysInContainer(block))
      await askForTrust(block.dir, `would run ${how}: it can do everything you can`, { isForAll: true })
}

/**
 * The same before blocks go to a coordinator, if that is of such a cluster: no question comes for what it has. Its
 * nodes stay as they were started, also once bubblewrap is installed.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustToSend(
  client: Pick<ApiClient, 'dataDir'>,
  blocks: readonly (string | BlockFolder)[]
): Promise<void> {
  if (await isUnisolated(client)) await askToRun(blocks, 'in a cluster that was started without isolation')
}

/** Says so before commands go to such a cluster: their script may be a stranger's. */
export async function warnOfCluster(client: Pick<ApiClient, 'dataDir'>): Promise<void> {
  if (await isUnisolated(client)) say('this cluster was started without isolation: commands can do everything you can')
}

/**
 * Asks before such a cluster gets another user: no question comes for what they send it.
 * @param isAllowed the owner has said yes with an option
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustInUser(
  client: Pick<ApiClient, 'dataDir'>,
  id: string,
  isAllowed: boolean
): Promise<void> {
  if (isAllowed || !(await isUnisolated(client))) return
  say(`this cluster was started without isolation: jobs of ${id} could do everything you can`)
  if (await saysYes('Do you trust them as yourself?')) return
  throw new NightshiftError('NS_E_ISOLATION', `${id} is not added, because this cluster cannot isolate their apps`, {
    remedy: 'start it again with bubblewrap; or, if you trust them as yourself, add --allow-process-isolation'
  })
}

/**
 * Asks before an app runs that nothing isolates.
 * @param isAllowed the user has said yes with an option
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireConsent(app: string, isAllowed: boolean): Promise<void> {
  if ((await detectIsolation()) === 'namespaces') return
  await warnOfApps()
  if (isAllowed || (process.stdin.isTTY && (await answersYes(`Run ${app} all the same?`)))) return
  throw new NightshiftError('NS_E_ISOLATION', `${app} does not run, because this machine cannot isolate it`, {
    remedy: 'install the package "bubblewrap"; or, if you trust the app as yourself, add --allow-process-isolation'
  })
}

/**
 * Asks before an image is made from a folder: the programs that make it run outside of any sandbox. That goes for apt
 * and npm too, which were not made for names that a stranger chooses, and the hub gets the user's token.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustInRecipe({ dir }: Pick<Recipe, 'dir'>): Promise<void> {
  const what = 'names programs and files for its image: these programs can do everything you can'
  await askForTrust(dir, what, { isForAll: true })
}

/**
 * Asks before pip gets packages for a folder: one of them may need another by its address, and pip runs what it finds
 * there. It refuses that only for packages that come straight from PyPI, not from a mirror.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustInPackages(dir: string): Promise<void> {
  const what = 'names Python packages: while pip gets them, they can do everything you can'
  await askForTrust(dir, what, { isForAll: true })
}

/**
 * Asks before a block is given what it could send to its maker.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustInBlock({ dir, block }: Pick<BlockFolder, 'dir' | 'block'>): Promise<void> {
  const asksFor = askedForBy(block)
  if (asksFor.length === 0) return
  await askForTrust(dir, `asks for ${asksFor.join(' and ')}: it could send away all that it is given`)
}

/**
 * Asks each time before the app of a receipt gets the network. Its place says nothing of who made it: "job get" puts
 * what a coordinator sends into trusted folders too, and in the place of an earlier receipt.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustInReceipt(file: string, { manifest }: BlockFolder['block']): Promise<void> {
  if ((manifest.platform_config.network ?? 'none') === 'none') return
  const [place] = await trustedPlace(file)
  if (place !== undefined && (await namedPlaces()).includes(place)) return
  say(`${file} asks for the internet: its app could send away all that it is given, and reach all that you reach`)
  if (await saysYes('Do you trust who made it?')) return
  throw new NightshiftError('NS_E_ISOLATION', `you have not said that you trust who made ${file}`, {
    remedy: `if you do, say yes at a terminal, or set ${TRUSTED}=${place ?? file} for this one command`
  })
}

/**
 * Asks before a coordinator with workers of strangers gets a block that would hand them things of this user: its maker
 * may be among them. The trust of one job does not matter, as the template of another can name the block by its hash.
 * @param isOwnImage whether the coordinator has an image of this name that no registry gives to all
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustToShare(
  client: ApiClient,
  { dir, block: { manifest } }: Pick<BlockFolder, 'dir' | 'block'>,
  isOwnImage: (name: string) => Promise<boolean>
): Promise<void> {
  // a job need not allow python-wasm, and an image of the user may have a name like those of Python
  const platform = choosePlatform(manifest, false, () => undefined)
  const image = platform === 'docker' ? manifest.platform_config.container : undefined
  // what other blocks make of the machine's files comes to their user only
  const cutsOnHost = platform === 'host' && manifest.type === 'partitioner'
  if ((!cutsOnHost && image === undefined) || (await trustIn(dir)).isTrusted) return
  if (!(await goesToOthers(client, undefined))) return
  if (image === undefined)
    await askForTrust(dir, "sees the folders of the machine's programs: it could send their files to any worker")
  else if (await isOwnImage(image))
    await askForTrust(dir, `names the image ${image}, which is not public: any worker could get all that is in it`)
}

/**
 * Asks before a template from a file decides where data comes from or goes to, perhaps with secrets of this user, what
 * a job may cost, or that a folder from elsewhere is sent.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustInTemplate(
  file: string,
  { app = '', partitioner = '', assembler = '', dataSource, dataDestination, config = {} }: Partial<Template>
): Promise<void> {
  const places = [dataSource, dataDestination].flatMap(place =>
    place !== undefined && isRemote(place) ? [placeText(place)] : []
  )
  const harmless = withoutMoney(config)
  const money = Object.keys(config).filter(name => !Object.hasOwn(harmless, name))
  const away = await placeAway(app, file, '.')
  for (const name of [partitioner, assembler])
    away.push(...(await placeAway(name, file, name.startsWith('./') ? dirname(file) : '.')))
  const deeds = [
    ...away.map(name => `names the folder ${name}: any worker could get its files`),
    ...(places.length === 0 ? [] : [`may send results and secrets of yours to ${[...new Set(places)].join(' and ')}`]),
    ...(money.length === 0 ? [] : [`sets ${money.join(', ')}: it may decide what you pay and how results are checked`])
  ]
  if (deeds.length > 0) await askForTrust(file, deeds.join('; it '))
}

/**
 * The block to which a name in a template leads, where that is outside of the template's folder, also by a link. A bare
 * name may mean one in the current folder, as it may mean a pushed one.
 * @param from where the name is looked for
 */
async function placeAway(name: string, file: string, from: string): Promise<string[]> {
  if (isAbsolute(name) || name.split(/[/\\]/).includes('..')) return [name]
  const place = await realpath(join(from, name)).catch(() => undefined)
  if (place === undefined || !existsSync(join(place, 'manifest.json'))) return []
  return folderContains(await realpath(/^\.|[/\\]/.test(name) ? dirname(file) : from), place) ? [] : [place]
}

/** With the server, where it names one: the bucket may have the name of one of the user's. */
function placeText(place: DataLocation): string {
  const endpoint = place.params?.['endpoint']
  return (addressOf(place) ?? place.dataSourceDescriptor) + (typeof endpoint === 'string' ? ` at ${endpoint}` : '')
}

/**
 * Asks before a block is pushed under the name of another, which jobs and templates of this user may name.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustToReplace(client: Nightshift, { dir, block, template }: BlockFolder): Promise<void> {
  const earlier = await client.blocks.get(block.manifest.name).catch((error: unknown) => {
    if (asNightshiftError(error).code !== 'NS_E_BLOCK_UNKNOWN') throw error
  })
  if (earlier === undefined) return
  if (earlier.block.hash !== block.hash)
    await askForTrust(dir, `has the name of ${earlier.tag}: it could run in its place, in other jobs of yours too`)
  // the hash says nothing of the template
  else if (template !== undefined) await requireTrustToReplaceTemplate(client, dir, template)
}

/** All of a template that changes its jobs. */
const OF_JOBS = ['app', 'partitioner', 'assembler', 'params', 'config', 'dataSource', 'dataDestination'] as const

/**
 * The same for a template, which is in this file or folder.
 * @throws NS_E_ISOLATION without a yes
 */
export async function requireTrustToReplaceTemplate(
  client: ApiClient,
  place: string,
  template: Template
): Promise<void> {
  const { id } = template
  const earlier = await client.get<Template>(`/v1/dev/templates/${encodeURIComponent(id)}`).catch((error: unknown) => {
    if (asNightshiftError(error).code !== 'NS_E_TEMPLATE_INVALID') throw error
  })
  if (earlier === undefined || OF_JOBS.every(key => isDeepStrictEqual(earlier[key] ?? null, template[key] ?? null)))
    return
  await askForTrust(place, `changes the template ${id}: it could send the data of its jobs to any machine`)
}

/**
 * Whether a path shows its user this name. In a folder that the shell has entered by a link, "." has the name of the
 * link for them, and another one for this process.
 */
export function showsName(path: string, name: string): boolean {
  return [resolve(path), resolve(process.env['PWD'] ?? '/', path)].every(place => basename(place) === name)
}

/**
 * Asks once for each folder or file, which may be a stranger's. Without a terminal to ask at, the answer is no.
 * @param isForAll `what` says already that it can do everything
 */
async function askForTrust(dir: string, what: string, { isForAll = false } = {}): Promise<void> {
  const { isTrusted, place, open, isPlain } = await trustIn(dir)
  if (isTrusted) return
  say(`${dir} ${what}`)
  // the folder may ask for little first, and have its programs run a moment later
  if (!isForAll && (await stat(place)).isDirectory())
    say('a yes counts for all of it: programs that it names for its image or packages then can do everything you can')
  if (open !== undefined)
    say(
      `other users can change it by way of ${open}: a yes trusts them too, and counts for this command only; ` +
        'for one that lasts, keep it where only you may write'
    )
  const input = keyboard()
  if (input === undefined)
    throw new NightshiftError('NS_E_ISOLATION', `there is no terminal to ask at whether you trust who made ${dir}`, {
      remedy: `if you do, run the command at a terminal and say yes, or set ${TRUSTED}=${place}`
    })
  if (!(await answersYes('Do you trust who made it?', input)))
    throw new NightshiftError('NS_E_ISOLATION', `you do not trust who made ${dir}`, {
      remedy: 'read what is in it; then run the command again and say yes'
    })
  if (!isPlain) return
  if (open === undefined) await trustFolder(place)
  else trustForNow(place)
}
