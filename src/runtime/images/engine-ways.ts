import { hash } from 'node:crypto'
import { posix } from 'node:path'
import { NightshiftError } from '../../model/errors.ts'
import type { KeepName } from './name-memory.ts'
import { type EngineEntry, type OnEntry, TAR_KIND } from './tar-entries.ts'

/** For each of these an engine without overlays looks at all that is in the folder. */
const EMPTIES_FOLDER = '/.wh..wh..opq'
/** A name with this start removes the file that has the rest of it. */
const WHITEOUT = /\/\.wh\.(?=[^/]*$)/
const FILES: readonly string[] = [TAR_KIND.file, TAR_KIND.hardLink, TAR_KIND.symbolicLink]

/** Each can take an engine seconds. Programs that pack a folder make none; a layer made by hand may have a few. */
const MOST_DETOURS = 32
/** A deeper one counts as several, and so does one with many attributes. */
const DETOUR_NAMES = 8
/** One look through hundreds of links takes containerd a minute, and it looks in each layer. */
const DETOUR_LINKS = 3
/** Where an engine follows links after all, that is short. Honest ones have a few dozen at most. */
const MOST_LINK_NAMES = 100
/** Folders and links whose names are in memory, and how long those of a link may be for that. */
const MOST_KNOWN = 100_000
const KNOWN_CHARS = 256
/** The depths of all files, each times itself: an engine may go from the root to each folder on the way. */
const MOST_STEPS = 1_000_000_000
/** For a folder that comes with no header containerd looks into all layers below: so many steps for each name. */
const LOOK_STEPS = 100
/** The rest of the 4,096 that Linux allows is for the engine's own folder, and for the aims of links on the way. */
const MOST_PATH_BYTES = 2048
/** The kernel obeys these, and an overlay can fail at them. Builders of images leave some behind that do no harm. */
const OVERLAY_ATTRIBUTE = /^SCHILY\.xattr\.(trusted|user)\.overlay\.(?!(impure|nlink|opaque|origin|uuid)$)/
/** Linux keeps no others, such as those that a Mac packs. */
const KEPT_ATTRIBUTE = /^SCHILY\.xattr\.(security|system|trusted|user)\./
/** Together they fit the block that is counted for a folder. */
const MOST_FOLDER_ATTRIBUTES = 16
const FOLDER_ATTRIBUTE_BYTES = 192
/** Of all layers together. Podman lists those of each in one file, which it reads and writes for every container. */
const MOST_OWNERS = 4096

/**
 * Refuses an image whose files an engine would take long to find a place for. Nothing stops one that unpacks, and
 * Podman starts no container meanwhile: with files behind links a few megabytes take it hours.
 */
export class EngineWays {
  /** all that ever were links, as an engine may look into the layers below */
  readonly #links = new PathSet()
  /** where those lead that are short, and have always led there */
  readonly #aims = new Map<string, string>()
  /** the names of those that any folder has: one that comes again keeps what it had */
  readonly #folderAttributes = new Set<string>()
  /** the users and groups of files, each with its layer */
  readonly #owners = new Set<string>()
  #detours = 0
  #steps = 0
  #layers = 0
  readonly #keep: KeepName

  constructor(keep: KeepName) {
    this.#keep = keep
    // its filter takes as much as so many characters
    keep(2 ** BITS / 16)
  }

  /** What looks at the entries of a layer, and throws NS_E_IMAGE. */
  layer(): OnEntry {
    const below = this.#layers++
    /** folders that this layer has made, with all above them: no link is on their way */
    const made = new Set<string>()
    /** @param path stays in memory with each part of it */
    const make = (folder: string, path: string): void => {
      this.#keep(path.length)
      made.add(folder)
    }
    const isBehind = (folder: string): boolean => !made.has(folder) && this.#links.hasOneOf(folder)
    /** its folders, and the marks that empty some */
    const seen = new PathSet()
    const checkHardLink = below === 0 ? undefined : this.#hardLinks(isBehind)
    return entry => {
      if (entry === undefined) throw refused('has headers that programs read in different ways')
      requireUsable(entry)
      const { kind, path, link, owner } = entry
      if (this.#owners.add(keyOf(`${below} ${owner}`)).size > MOST_OWNERS) throw refused('has files of too many owners')
      if (kind === TAR_KIND.folder) this.#addFolderAttributes(entry)
      const attributes = entry.attributes.size
      if (link.split('/').length > MOST_LINK_NAMES) throw refused('has a link with too many folders in it')
      const isBehindLink = isBehind(folderOf(path))
      const isLink =
        kind === TAR_KIND.symbolicLink || (kind === TAR_KIND.hardLink && this.#mayLeadToLink(link, isBehind))
      const empties = path.endsWith(EMPTIES_FOLDER)
      // it would be known under a name that is not its own
      if (isBehindLink && (isLink || empties)) throw refused('has files behind links')
      // an engine goes to all folders again at the end
      if (isLink && seen.has(`${path}/`)) throw refused('has folders behind links')
      if (isBehindLink || (empties && seen.has(path))) this.#detour(path, attributes)
      checkHardLink?.(entry)
      if (isLink) this.#addLink(path, kind === TAR_KIND.symbolicLink ? link : undefined)
      if (empties) seen.add(path)
      if (kind === TAR_KIND.folder)
        for (const name of isBehindLink ? this.#namesOf(`${path}/`) : [`${path}/`]) seen.addAllOf(name)
      const isMade = kind === TAR_KIND.folder && !maySkip(path)
      this.#walk(path, attributes)
      for (let above = folderOf(path); above !== '/' && !made.has(above); above = folderOf(above.slice(0, -1))) {
        if (below > 0) this.#step(LOOK_STEPS * below * (above.split('/').length - 2))
        make(above, path)
      }
      if (isMade) make(`${path}/`, path)
      const removesFolder = !isMade && made.has(`${path.replace(WHITEOUT, '/')}/`)
      if (isBehindLink || removesFolder || made.size > MOST_KNOWN) made.clear()
    }
  }

  /**
   * What a folder has is copied with it into higher layers, and its default rights go to each file in it: on XFS an
   * empty folder can so take 128 KiB.
   */
  #addFolderAttributes({ attributes }: EngineEntry): void {
    for (const [name, value] of attributes) {
      if (!KEPT_ATTRIBUTE.test(name)) continue
      const count = this.#folderAttributes.add(keyOf(name)).size
      if (count > MOST_FOLDER_ATTRIBUTES || name.length + value.length > FOLDER_ATTRIBUTE_BYTES)
        throw refused('has attributes of folders that are too many or too long')
    }
  }

  /**
   * Where Docker unpacks into an overlay, as a rootless one does, a hard link to a file of a lower layer makes a copy
   * of that file. Most other engines fail at it.
   */
  #hardLinks(isBehind: (folder: string) => boolean): (entry: EngineEntry) => void {
    const own = new Set<string>()
    return ({ kind, path, link }) => {
      // on AUFS these marks are hard links to each other; engines go by their names alone
      const aim = kind === TAR_KIND.hardLink && !WHITEOUT.test(path) ? asWritten(link) : undefined
      if (aim !== undefined && (!own.has(keyOf(aim)) || isBehind(folderOf(aim))))
        throw refused('has a hard link to a file of another layer')
      if (!FILES.includes(kind) || maySkip(path)) return
      this.#keep(0)
      own.add(keyOf(path))
    }
  }

  #addLink(path: string, link: string | undefined): void {
    const name = `${path}/`
    // where ".." leads depends on whether the name before it is a link
    const isClear = link !== undefined && !link.replace(/^(\.\.\/)*/, '').includes('..')
    const aim = isClear ? posix.join(posix.resolve(folderOf(path), link), '/') : ''
    const isShort = aim !== '' && aim.split('/').length <= DETOUR_NAMES && name.length + aim.length <= KNOWN_CHARS
    const isKnown = this.#links.has(name) ? this.#aims.get(name) === aim : this.#aims.size < MOST_KNOWN
    if (isShort && isKnown && !this.#aims.has(name)) this.#keep(name.length + aim.length)
    if (isShort && isKnown) this.#aims.set(name, aim)
    else this.#aims.delete(name)
    this.#links.add(name)
  }

  /** A folder under its own name, and under that which it has after each link on its way. Those must be few. */
  #namesOf(folder: string, left = DETOUR_LINKS): readonly string[] {
    const starts = [...folder.matchAll(/\//g)].map(({ index }) => folder.slice(0, index + 1))
    const [link, ...more] = starts.filter(start => this.#links.has(start))
    if (link === undefined) return [folder]
    const aim = this.#aims.get(link)
    if (aim === undefined || more.length > 0 || left === 0) throw refused('has files behind links')
    return [folder, ...this.#namesOf(aim + folder.slice(link.length), left - 1)]
  }

  #mayLeadToLink(link: string, isBehind: (folder: string) => boolean): boolean {
    this.#walk(link)
    if (link.split('/').includes('..')) throw refused('has files behind links')
    const written = asWritten(link)
    const hasDetour = isBehind(folderOf(written))
    if (hasDetour) this.#detour(written)
    return hasDetour || this.#links.has(`${posix.resolve('/', link)}/`)
  }

  #detour(path: string, attributes = 0): void {
    this.#detours += Math.ceil((path.split('/').length + attributes) / DETOUR_NAMES)
    if (this.#detours > MOST_DETOURS) throw refused('has files behind links, or empties a folder again and again')
    this.#namesOf(folderOf(path))
  }

  #walk(path: string, attributes = 0): void {
    const depth = path.split('/').length
    this.#step(depth * (depth + attributes))
  }

  #step(count: number): void {
    this.#steps += count
    if (this.#steps > MOST_STEPS) throw refused('has too many files in deep folders')
  }
}

/** Where Docker fails to copy a layer, or to prepare a container, what it has made by then stays on the disk. */
function requireUsable({ path, attributes }: EngineEntry): void {
  if (path.length > MOST_PATH_BYTES) throw refused(`has a path of more than ${MOST_PATH_BYTES} bytes`)
  if ([...attributes.keys()].some(name => OVERLAY_ATTRIBUTE.test(name)))
    throw refused('has a file with an attribute of overlays')
}

/** Engines also look at the aim of a hard link as it is written, where a slash at the end has a link followed. */
function asWritten(link: string): string {
  return posix.normalize(`/${link}${link.endsWith('/.') ? '/' : ''}`)
}

/** A name itself can keep all of its header in memory. */
function keyOf(name: string): string {
  return hash('sha256', name, 'base64')
}

/** Whether an engine may make nothing of an entry with this name. */
function maySkip(path: string): boolean {
  return path.includes('/.wh.')
}

function folderOf(path: string): string {
  return path.slice(0, path.lastIndexOf('/') + 1)
}

function refused(why: string): NightshiftError {
  return new NightshiftError('NS_E_IMAGE', `a layer of the image ${why}`, {
    remedy: 'build the image again with an engine of today'
  })
}

const BITS = 24
const PLACES = 12

/** A Bloom filter: it takes 2 MiB whatever it gets. With 400,000 paths it has one in ten million others by mistake. */
class PathSet {
  readonly #bits = new Uint8Array(2 ** BITS / 8)

  add(path: string): void {
    this.#scan(path, (a, b, isWhole) => isWhole && this.#add(a, b))
  }

  /** Adds the path, and each start of it that ends with a slash. */
  addAllOf(path: string): void {
    this.#scan(path, (a, b) => this.#add(a, b))
  }

  has(path: string): boolean {
    return this.#scan(path, (a, b, isWhole) => isWhole && this.#has(a, b))
  }

  /** Whether it has the path, or such a start of it. */
  hasOneOf(path: string): boolean {
    return this.#scan(path, (a, b) => this.#has(a, b))
  }

  #add(a: number, b: number): false {
    for (let i = 0; i < PLACES; i++) {
      const bit = (a + i * b) >>> (32 - BITS)
      this.#bits[bit >> 3] = (this.#bits[bit >> 3] ?? 0) | (1 << (bit & 7))
    }
    return false
  }

  #has(a: number, b: number): boolean {
    for (let i = 0; i < PLACES; i++) {
      const bit = (a + i * b) >>> (32 - BITS)
      if (((this.#bits[bit >> 3] ?? 0) & (1 << (bit & 7))) === 0) return false
    }
    return true
  }

  /** Gives two hashes of each such start, until `isFound` says so. */
  #scan(path: string, isFound: (a: number, b: number, isWhole: boolean) => boolean): boolean {
    let [a, b] = [1, 2]
    for (let at = 0; at < path.length; at++) {
      a = Math.imul(a ^ (a >>> 15) ^ path.charCodeAt(at), 0x85ebca6b)
      b = Math.imul(b ^ (b >>> 13) ^ path.charCodeAt(at), 0xc2b2ae35)
      const isWhole = at === path.length - 1
      if ((isWhole || path[at] === '/') && isFound(a, b, isWhole)) return true
    }
    return false
  }
}
