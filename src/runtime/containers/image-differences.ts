import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import type { Header } from 'tar-stream'
import { tarReader } from '../../fs/tar-reader.ts'
import type { Image, ImagePart } from '../../model/machine.ts'
import { MIB } from '../../model/units.ts'
import { decompressor } from '../images/layers.ts'
import { APP_DIR } from '../task-layout.ts'
import { isVolume, MOUNT_POINTS, type RawSettings, rawSettingsOf, settingsOf } from './image-setup.ts'
import { accountIn, isHome, MAX_PASSWD_BYTES } from './prepare-root.ts'
import { MAX_COPY } from './volume-copies.ts'

// Tells the author of an image where its containers differ from those of `docker run`.

const ALWAYS =
  'apps run as an unprivileged user with another uid, who is the only account, can read every file and gains nothing ' +
  'from setuid; the image is read-only except for /tmp, $HOME and volumes; the default locale is C.UTF-8'

const HIDDEN_DIRS = MOUNT_POINTS.map(name => `/${name}`).filter(
  dir => ![APP_DIR, '/dev', '/proc', '/sys'].includes(dir)
)
/** What base images and package managers leave in a home directory. */
const HOME_LITTER = /^\/root\/(\.(bash\w*|profile|wget-hsts|\w*_history|[ct]+shrc)$|\.(cache\/pip|npm|gnupg)\/)/
/** The file of UTC has no transitions. */
const MAX_UTC_ZONE_BYTES = 130
const MAX_FILES = 500_000

type ReadPart = (part: ImagePart) => AsyncIterable<Uint8Array>

interface Listing {
  /** all but directories, by absolute path */
  readonly files: Map<string, Pick<Header, 'size' | 'type'>>
  passwd: string
  /** whether /etc/localtime is another zone than UTC */
  hasTimeZone?: boolean
}

/** Reads the whole image. Each text completes "Unlike in Docker, …". */
export async function imageDifferences(image: Image, read: ReadPart): Promise<readonly string[]> {
  const raw = rawSettingsOf(await buffer(Readable.from(read(image.config))))
  const listing: Listing = { files: new Map(), passwd: '' }
  for (const layer of image.layers) await addLayer(listing, read(layer))
  return [ALWAYS, ...ofSettings(raw), ...ofFiles(raw, listing)].filter(text => typeof text === 'string')
}

type Note = string | false

function ofSettings(raw: RawSettings): readonly Note[] {
  const { env, volumes, workdir } = settingsOf(raw)
  const { Entrypoint, WorkingDir, Env, Volumes } = raw
  const changed = (Array.isArray(Env) ? Env : [])
    .map(text => String(text).split(/=(.*)/s, 2))
    .filter(([name = '', value]) => env[name] !== value || (name === 'PYTHONHASHSEED' && value === 'random'))
    .map(([name]) => name)
  const ignored = Object.keys(Volumes ?? {}).filter(path => !volumes.includes(path) && path !== '/tmp')
  const hasWorkdir = typeof WorkingDir === 'string' && !['', '/', APP_DIR].includes(posix.resolve('/', WorkingDir))
  return [
    Array.isArray(Entrypoint) &&
      Entrypoint.length > 0 &&
      `the ENTRYPOINT ${short(Entrypoint.join(' '))} does not run; ` +
        "call it from the app's script if it sets anything up",
    hasWorkdir &&
      (workdir === undefined
        ? `apps start in ${APP_DIR}, not in the WORKDIR ${short(WorkingDir)}`
        : `an app starts in the WORKDIR ${short(workdir)} only if its script is the only file in ${APP_DIR}, ` +
          `and otherwise in ${APP_DIR}`),
    changed.length > 0 && `the ENV of ${short(changed.join(', '))} is left out or shortened`,
    ignored.length > 0 && `the VOLUME ${short(ignored.join(', '))} is ignored, since apps have their own mounts there`
  ]
}

function ofFiles(raw: RawSettings, { files, passwd, hasTimeZone }: Listing): readonly Note[] {
  const { env, volumes, user } = settingsOf(raw)
  const below = (dir: string): string[] => [...files.keys()].filter(path => path.startsWith(`${posix.resolve(dir)}/`))
  const home = env['HOME'] ?? (user === undefined ? undefined : accountIn(passwd, user)?.home)
  const hidden = HIDDEN_DIRS.filter(dir => below(dir).length > 0)
  const copied = [...volumes, ...(home !== undefined && isHome(home) ? [home] : [])]
  const content = [...new Set(copied.flatMap(below))]
  const bytes = content.reduce((sum, path) => sum + (files.get(path)?.size ?? 0), 0)
  const [fifo] = [...files].find(([path, { type }]) => type === 'fifo' && isVolume(path)) ?? []
  return [
    home === undefined &&
      user === undefined &&
      below('/root').some(path => !HOME_LITTER.test(path)) &&
      'HOME is /tmp, so programs miss their files in /root; add "ENV HOME=/root" to the image',
    home !== undefined && home !== '/tmp' && !isHome(home) && `HOME is /tmp, not ${short(home)}`,
    hasTimeZone === true &&
      env['TZ'] === undefined &&
      'the time zone is UTC, not that of /etc/localtime; name it with "ENV TZ=…" in the image',
    hidden.length > 0 && `the image's files in ${hidden.join(', ')} are hidden by the app's own directories; move them`,
    (bytes > MAX_COPY.bytes || content.length > MAX_COPY.entries) &&
      `only ${MAX_COPY.bytes / MIB} MiB and ${MAX_COPY.entries} of the files in ${short(copied.join(', '))} are ` +
        'writable; the others are read-only',
    fifo !== undefined && `FIFOs such as ${short(fifo)} are left out`
  ]
}

async function addLayer(listing: Listing, data: AsyncIterable<Uint8Array>): Promise<void> {
  const added: Listing['files'] = new Map()
  const removed = new Set<string>()
  const reader = tarReader().on('entry', ({ name, type, linkname, size = 0 }, content, next) => {
    const path = posix.resolve('/', name)
    const [dir, base] = [posix.dirname(path), posix.basename(path)]
    const hasRoom = listing.files.size + added.size + removed.size < MAX_FILES
    if (hasRoom && base.startsWith('.wh.')) removed.add(base === '.wh..wh..opq' ? dir : posix.join(dir, base.slice(4)))
    else if (hasRoom && type !== 'directory') added.set(path, { type, size })
    if (path === '/etc/localtime')
      listing.hasTimeZone = type === 'symlink' ? !/UTC$/.test(linkname ?? '') : size > MAX_UTC_ZONE_BYTES
    if (path === '/etc/passwd' && size <= MAX_PASSWD_BYTES) {
      listing.passwd = ''
      content.on('data', bytes => (listing.passwd += String(bytes)))
    }
    // the pipeline reports errors
    content.on('error', () => undefined)
    content.on('end', next).resume()
  })
  const pieces = data[Symbol.asyncIterator]()
  const first = await pieces.next()
  if (first.done === true) return
  const whole = async function* (): AsyncGenerator<Uint8Array> {
    yield first.value
    yield* { [Symbol.asyncIterator]: () => pieces }
  }
  const inflate = decompressor(first.value)
  await pipeline([Readable.from(whole()), ...(inflate === undefined ? [] : [inflate]), reader])
  const isRemoved = (path: string): boolean => path !== '/' && (removed.has(path) || isRemoved(posix.dirname(path)))
  if (removed.size > 0) for (const path of listing.files.keys()) if (isRemoved(path)) listing.files.delete(path)
  for (const [path, entry] of added) listing.files.set(path, entry)
}

function short(text: string): string {
  return text.length > 200 ? `${text.slice(0, 200)}…` : text
}
