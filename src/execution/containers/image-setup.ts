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

/** On the way to a volume below these, links of the kernel lead out of the container. */
const KERNEL_FOLDERS: readonly string[] = ['dev', 'proc', 'sys']

const MAX_VOLUMES = 16

/** Variables and volumes that an image's config names. Whatever is no such thing is left out. */
export function settingsOf(config: Uint8Array): { env: Record<string, string>; volumes: readonly string[] } {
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
  return { env: Object.fromEntries(pairs), volumes: volumes.filter(isVolume).slice(0, MAX_VOLUMES) }
}

function isVolume(path: string): boolean {
  const names = path.split('/').filter(Boolean)
  return (
    /^\/[^\0]+$/s.test(path) &&
    !names.some(name => name === '.' || name === '..') &&
    !KERNEL_FOLDERS.includes(names[0] ?? '')
  )
}
