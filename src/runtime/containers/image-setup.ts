import { posix } from 'node:path'
import { LIMITS } from '../../model/limits.ts'
import type { Variables } from '../../model/task.ts'

/** Increment it when an image is prepared differently, so that cached ones are prepared again. */
export const IMAGE_LAYOUT = 2

/** Mount points of every container. They must be real directories in the image. */
export const MOUNT_POINTS = [
  'app',
  'cache/shared',
  'cache/user',
  'chunks',
  'dev',
  'extra',
  'output',
  'proc',
  'results',
  'source',
  'sys',
  'task',
  'tmp'
]

/**
 * Replace the image's versions. Engines read them with their own privileges and no limits, so a malicious image could
 * hang the engine or exhaust its memory.
 */
export function userFiles({ name = 'nobody', home = '/tmp' }: ContainerUser = {}): Record<string, string> {
  const names = [...new Set([name, 'nobody'])]
  const lines = names.map(each => `${each}:x:65534:65534:${each}:${home}:/bin/sh\n`)
  return {
    'etc/passwd': `root:x:0:0:root:/root:/bin/sh\n${lines.join('')}`,
    'etc/group': 'root:x:0:\nnogroup:x:65534:\n'
  }
}

/** The account of the container's user, whose uid is never the image's. */
export interface ContainerUser {
  readonly name?: string | undefined
  readonly home?: string | undefined
}

/** Name resolution files. They replace the image's versions under every engine. */
export const NETWORK_FILES = {
  'etc/hostname': 'nightshift\n',
  'etc/hosts': '127.0.0.1 localhost nightshift\n::1 localhost\n',
  'etc/resolv.conf': ''
}

const MAX_VOLUME_CHARS = 255

/** What an image config says about its containers. */
export interface ImageSettings {
  readonly env: Variables
  readonly volumes: readonly string[]
  readonly workdir: string | undefined
  /** name or uid; undefined for root */
  readonly user: string | undefined
}

/** The `config` object of an image config, or of an engine's description of the image. */
export type RawSettings = Partial<Record<'Env' | 'Volumes' | 'WorkingDir' | 'User' | 'Entrypoint', unknown>>

export function rawSettingsOf(config: Uint8Array): RawSettings {
  return (JSON.parse(Buffer.from(config).toString('utf8')) as { config?: RawSettings | null }).config ?? {}
}

/** Drops invalid entries. */
export function settingsOf({ Env, Volumes, WorkingDir, User }: RawSettings): ImageSettings {
  const texts = Array.isArray(Env) ? Env.filter(text => typeof text === 'string') : []
  const pairs = texts.flatMap(text => {
    const [, name, value] = /^(\w[\w.-]*)=([^\0]*)$/s.exec(text) ?? []
    return name === undefined ? [] : [[name, value ?? ''] as const]
  })
  const volumes = typeof Volumes === 'object' && Volumes !== null ? Object.keys(Volumes) : []
  const [user = ''] = typeof User === 'string' ? User.split(':') : []
  return {
    env: withShortPath(Object.fromEntries(pairs)),
    volumes: volumes.filter(isVolume).slice(0, LIMITS.imageVolumes),
    workdir: typeof WorkingDir === 'string' && isWorkdir(WorkingDir) ? posix.resolve(WorkingDir) : undefined,
    user: ['', '0', 'root'].includes(user) ? undefined : user
  }
}

/** Whether an engine cannot run the image as it is: its files must be opened to the container's user, or copied. */
export function needsFlattening({ env, volumes, user }: ImageSettings): boolean {
  return volumes.length > 0 || user !== undefined || env['HOME'] !== undefined
}

const MAX_PATH_ENTRIES = 32

/** Truncates PATH: the engine searches it before the container is killable, and symlinks can slow each lookup. */
export function withShortPath(env: Variables): Variables {
  const path = env['PATH']
  return path === undefined ? env : { ...env, PATH: path.split(':', MAX_PATH_ENTRIES).join(':') }
}

/**
 * Rejects volumes under other mounts: magic links there lead out of the container, and among the results the engine
 * would create root-owned directories.
 */
export function isVolume(path: string): boolean {
  const names = path.split('/').filter(Boolean)
  return (
    /^\/[^\0]+$/s.test(path) &&
    names.length > 0 &&
    path.length <= MAX_VOLUME_CHARS &&
    // `.wh.` marks a whiteout
    !names.some(name => name === '.' || name === '..' || name.startsWith('.wh.')) &&
    !MOUNT_POINTS.some(point => `${names.join('/')}/`.startsWith(`${point}/`))
  )
}

/** The root is what Docker uses without a `WORKDIR`. Mounts hide the directories below them. */
export function isWorkdir(path: string): boolean {
  return isVolume(path) || path === '/tmp'
}
