import { hash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { basename, dirname, isAbsolute, join, resolve } from 'node:path'
import { isDeepStrictEqual } from 'node:util'
import type { RegisteredBlock } from '../../coordinator/io/block-registry.ts'
import { type BlockDirectory, readBlock } from '../../data/blocks/block-directory.ts'
import { tryRealpath } from '../../fs/entries.ts'
import { RootedDir } from '../../fs/rooted-dir.ts'
import { addressOf, isRemote } from '../../model/address.ts'
import {
  permissionsRequestedBy,
  type Block,
  type DataLocation,
  secretsOf,
  type Template,
  type SourceFile
} from '../../model/block.ts'
import { withoutMoney } from '../../model/job-settings.ts'
import { choosePlatform } from '../../runtime/platform-choice.ts'
import type { ApiClient } from '../client/api-client.ts'
import { reachesUntrustedMachines } from '../client/upload-filter.ts'
import { FULL_ACCESS } from './store.ts'
import { ignoreCodes } from '../../util/fallible.ts'

/** Something that an app, a template or an input does beyond computing in a sandbox. */
export interface Capability {
  /** stored with approvals */
  readonly id: string
  /** shown after the path of the app or template */
  readonly risk: string
}

/** pip, apt and npm run code that the named packages choose. */
export const BUILD_CAPABILITIES = {
  image: { id: FULL_ACCESS, risk: 'builds an image: its build steps can do everything you can' },
  packages: { id: FULL_ACCESS, risk: 'installs Python packages: their build steps can do everything you can' }
} as const

/** All capabilities that an app directory declares, independent of command and coordinator. */
export async function declaredCapabilities(dir: string): Promise<readonly Capability[]> {
  const blockDir = await readBlock(dir).catch(() => undefined)
  if (blockDir === undefined) return []
  return [
    ...(existsSync(join(dir, 'image.json')) ? [BUILD_CAPABILITIES.image] : []),
    ...(existsSync(join(dir, 'requirements.txt')) ? [BUILD_CAPABILITIES.packages] : []),
    ...blockCapabilities(blockDir.block),
    ...templateCapabilities(join(dir, 'template.json'), { ...blockDir.template, app: undefined })
  ]
}

/** A downloaded data set could link to the user's private files. One capability per directory that it reaches. */
export async function inputCapabilities(
  client: ApiClient,
  files: readonly SourceFile[],
  trust: string | undefined
): Promise<readonly Capability[]> {
  const dirs = new Set(files.flatMap(({ externalDir }) => externalDir ?? []))
  if (dirs.size === 0 || !(await reachesUntrustedMachines(client, trust))) return []
  return [...dirs].map(dir => ({
    id: `symlinks:${dir}`,
    risk: `has symlinks into ${JSON.stringify(dir)}: untrusted machines may receive their targets`
  }))
}

export function networkCapabilities({ manifest }: Block): readonly Capability[] {
  const { network = 'none' } = manifest.platform_config
  const risk = 'asks for the internet: it could leak all that it is given'
  return network === 'none' ? [] : [{ id: `network:${network}`, risk }]
}

/** Secrets and network access. */
export function blockCapabilities(block: Block): readonly Capability[] {
  const asked = permissionsRequestedBy(block)
  if (asked.length === 0) return []
  const { network = 'none' } = block.manifest.platform_config
  const risk = `asks for ${asked.join(' and ')}: it could leak all that it is given`
  return [`network:${network}`, ...secretsOf(block).map(name => `secret:${name}`)].map(id => ({ id, risk }))
}

/** Directories outside the template's own, remote storage, and spending. */
export function templateCapabilities(file: string, template: Partial<Template>): readonly Capability[] {
  const { app = '', partitioner = '', assembler = '', dataSource, dataDestination, config = {} } = template
  const directories = [
    ...externalBlock(app, file, '.'),
    ...[partitioner, assembler].flatMap(name => externalBlock(name, file, name.startsWith('./') ? dirname(file) : '.'))
  ]
  const remotes = [dataSource, dataDestination].flatMap(location =>
    location !== undefined && isRemote(location) ? [describeLocation(location)] : []
  )
  const harmless = withoutMoney(config)
  const spending = Object.entries(config).filter(([name]) => !Object.hasOwn(harmless, name))
  return [
    ...directories.map(name => ({
      id: `read:${name}`,
      risk: `references the directory ${name}: workers could get its files`
    })),
    ...remotes.map(address => ({
      // The query of a signed URL is a credential, and must not be stored.
      id: `remote:${hash('sha256', address)}`,
      risk: `may send results and secrets of yours to ${[...new Set(remotes)].join(' and ')}`
    })),
    ...spending.map(([name, value]) => ({
      id: `config:${name}=${JSON.stringify(value)}`,
      risk: `sets ${spending.map(([key]) => key).join(', ')}: it may decide what you pay and how results are verified`
    }))
  ]
}

/** The block that `name`, looked up in `from`, selects outside the template's directory. */
function externalBlock(name: string, file: string, from: string): readonly string[] {
  if (isAbsolute(name) || name.split(/[/\\]/).includes('..')) return [name]
  const real = tryRealpath(join(from, name))
  if (real === undefined || !existsSync(join(real, 'manifest.json'))) return []
  return new RootedDir(/^\.|[/\\]/.test(name) ? dirname(file) : from).contains(real) ? [] : [real]
}

/** Includes the endpoint, because a bucket on another server may share a name with the user's. */
function describeLocation(location: DataLocation): string {
  const endpoint = location.params?.['endpoint']
  const address = addressOf(location) ?? location.dataSourceDescriptor
  return typeof endpoint === 'string' ? `${address} at ${endpoint}` : address
}

/**
 * What a block could hand to untrusted workers. The trust level of one job is irrelevant, because another job can
 * name the block by its hash.
 */
export async function sharingCapabilities(
  client: ApiClient,
  { manifest }: Block,
  isPrivateImage: (name: string) => Promise<boolean>
): Promise<readonly Capability[]> {
  const platform = choosePlatform(manifest, false, () => undefined)
  const image = platform === 'docker' ? manifest.platform_config.container : undefined
  // Only a partitioner's output goes to workers.
  const readsHost = platform === 'host' && manifest.type === 'partitioner'
  if ((!readsHost && image === undefined) || !(await reachesUntrustedMachines(client, undefined))) return []
  if (image === undefined)
    return [{ id: 'host-files', risk: 'sees system directories: it could send their files to any worker' }]
  const risk = `names the image ${image}, which is not public: any worker could get its content`
  return (await isPrivateImage(image)) ? [{ id: `image:${image}`, risk }] : []
}

/** Pushing a block under a name that the user's jobs and templates may already use. */
export async function blockReplacement(client: ApiClient, blockDir: BlockDirectory): Promise<readonly Capability[]> {
  const { block, template } = blockDir
  const route = `/v1/dev/blocks/${encodeURIComponent(block.manifest.name)}`
  const earlier = await client.get<RegisteredBlock>(route).catch(ignoreCodes('NS_E_BLOCK_UNKNOWN'))
  if (earlier === undefined) return []
  // The hash does not cover the template.
  if (earlier.block.hash === block.hash)
    return template === undefined ? [] : await templateReplacement(client, template)
  const risk = `has the name of ${earlier.tag}: it would replace that in your other jobs too`
  return [{ id: `replace-block:${block.manifest.name}`, risk }]
}

const JOB_FIELDS = ['app', 'partitioner', 'assembler', 'params', 'config', 'dataSource', 'dataDestination'] as const

export async function templateReplacement(client: ApiClient, template: Template): Promise<readonly Capability[]> {
  const { id } = template
  const route = `/v1/dev/templates/${encodeURIComponent(id)}`
  const earlier = await client.get<Template>(route).catch(ignoreCodes('NS_E_TEMPLATE_INVALID'))
  if (earlier === undefined || JOB_FIELDS.every(key => isDeepStrictEqual(earlier[key] ?? null, template[key] ?? null)))
    return []
  return [{ id: `replace-template:${id}`, risk: `changes the template ${id}: it could redirect the data of its jobs` }]
}

/**
 * Whether the user sees `name` as the last component of `path`. Checks $PWD too: in a directory entered through a
 * symlink, "." has different names for the shell and for this process.
 */
export function hasVisibleBasename(path: string, name: string): boolean {
  return [resolve(path), resolve(process.env['PWD'] ?? '/', path)].every(place => basename(place) === name)
}
