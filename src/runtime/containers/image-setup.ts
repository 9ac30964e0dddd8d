import { LIMITS } from '../../model/limits.ts'
import type { Variables } from '../../model/task.ts'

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
export const USER_FILES = {
  'etc/passwd': 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/tmp:/bin/sh\n',
  'etc/group': 'root:x:0:\nnogroup:x:65534:\n'
}

/** Name resolution files. They replace the image's versions under every engine. */
export const NETWORK_FILES = {
  'etc/hostname': 'nightshift\n',
  'etc/hosts': '127.0.0.1 localhost nightshift\n::1 localhost\n',
  'etc/resolv.conf': ''
}

const MAX_VOLUME_CHARS = 255

/** Extracts variables and volumes from an image config, dropping invalid entries. */
export function settingsOf(config: Uint8Array): { env: Variables; volumes: readonly string[] } {
  const { config: settings } = JSON.parse(Buffer.from(config).toString('utf8')) as {
    config?: { Env?: unknown; Volumes?: unknown } | null
  }
  const texts = Array.isArray(settings?.Env) ? settings.Env.filter(text => typeof text === 'string') : []
  const pairs = texts.flatMap(text => {
    const [, name, value] = /^([A-Za-z_]\w*)=([^\0]*)$/s.exec(text) ?? []
    return name === undefined ? [] : [[name, value ?? ''] as const]
  })
  const volumes =
    typeof settings?.Volumes === 'object' && settings.Volumes !== null ? Object.keys(settings.Volumes) : []
  return {
    env: withShortPath(Object.fromEntries(pairs)),
    volumes: volumes.filter(isVolume).slice(0, LIMITS.imageVolumes)
  }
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
function isVolume(path: string): boolean {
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
