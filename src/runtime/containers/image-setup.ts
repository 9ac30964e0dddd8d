import { LIMITS } from '../../model/limits.ts'
import type { Variables } from '../../model/task.ts'

/** Where something is mounted in every container, so that an image must have real folders there. */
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
 * An image has none of its own. Engines read them with their own rights, and outside of all limits: an image could have
 * them wait for ever there, or fill their memory.
 */
export const USER_FILES = {
  'etc/passwd': 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/tmp:/bin/sh\n',
  'etc/group': 'root:x:0:\nnogroup:x:65534:\n'
}

/** Files that say how to find other machines. An image has none of its own, whatever engine starts it. */
export const NETWORK_FILES = {
  'etc/hostname': 'nightshift\n',
  'etc/hosts': '127.0.0.1 localhost nightshift\n::1 localhost\n',
  'etc/resolv.conf': ''
}

const VOLUME_CHARS = 255

/** Variables and volumes that an image's config names. Whatever is no such thing is left out. */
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

const PATH_FOLDERS = 32

/** An engine may look for the program before anything can end its container, and links can make each look long. */
export function withShortPath(env: Variables): Variables {
  const path = env['PATH']
  return path === undefined ? env : { ...env, PATH: path.split(':', PATH_FOLDERS).join(':') }
}

/**
 * None is where something else is mounted. Links of the kernel lead out of the container there, and among the results
 * an engine would make folders that only root can remove.
 */
function isVolume(path: string): boolean {
  const names = path.split('/').filter(Boolean)
  return (
    /^\/[^\0]+$/s.test(path) &&
    names.length > 0 &&
    path.length <= VOLUME_CHARS &&
    // in a layer, a name with this start removes a file
    !names.some(name => name === '.' || name === '..' || name.startsWith('.wh.')) &&
    !MOUNT_POINTS.some(point => `${names.join('/')}/`.startsWith(`${point}/`))
  )
}
