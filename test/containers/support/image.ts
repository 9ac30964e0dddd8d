import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { buffer } from 'node:stream/consumers'
import { gzipSync } from 'node:zlib'
import { pack } from 'tar-stream'
import type { Image, ImagePart } from '../../../src/model/machine.ts'

export interface Entry {
  readonly name: string
  readonly content?: Uint8Array | string
  readonly linkname?: string
  readonly type?: 'file' | 'directory' | 'symlink' | 'link' | 'fifo' | 'character-device' | 'block-device'
  /** Major and minor number. */
  readonly device?: readonly [number, number]
  readonly mode?: number
  readonly pax?: Readonly<Record<string, string>>
}

/** An image with its bytes, as a registry or a coordinator would hold it. */
export interface TestImage {
  readonly image: Image
  readonly parts: ReadonlyMap<string, Uint8Array>
  readonly imagePart: (part: ImagePart) => Promise<AsyncIterable<Uint8Array>>
}

export const BUSYBOX = ['/bin/busybox', '/usr/bin/busybox'].find(path => existsSync(path))

const APPLETS = [
  'sh',
  'cat',
  'cp',
  'dd',
  'echo',
  'env',
  'find',
  'grep',
  'head',
  'id',
  'ln',
  'ls',
  'mkdir',
  'mkfifo',
  'mknod',
  'mount',
  'nc',
  'ping',
  'rm',
  'seq',
  'sleep',
  'stat',
  'touch',
  'true',
  'ulimit',
  'wc',
  'wget',
  'yes',
  'route',
  'cut',
  'chmod',
  'kill',
  'ps',
  'tr',
  'sync',
  'hostname',
  'printf',
  'su'
]

export async function tar(entries: readonly Entry[]): Promise<Buffer> {
  const stream = pack()
  for (const { name, content, linkname, type, mode, pax, device: [devmajor, devminor] = [0, 0] } of entries) {
    const header = {
      name,
      mode: mode ?? 0o755,
      mtime: new Date(0),
      pax,
      devmajor,
      devminor,
      type: type ?? ('file' as const),
      ...(linkname === undefined ? {} : { linkname })
    }
    if (content === undefined) stream.entry(header)
    else stream.entry(header, Buffer.from(content))
  }
  stream.finalize()
  return await buffer(stream)
}

/** A fully sparse file, which takes no space in the tar. */
export function sparseFile(bytes: number): Entry {
  const pax = { 'GNU.sparse.size': `${bytes}`, 'GNU.sparse.numblocks': '1', 'GNU.sparse.map': `${bytes},0` }
  return { name: 'hole', content: '', pax }
}

export interface MakeOptions {
  readonly architecture?: string
  readonly reference?: string
  readonly config?: Readonly<Record<string, unknown>>
  readonly gzip?: boolean
  /** Overrides the config's diff IDs to cause a mismatch. */
  readonly diffIds?: readonly string[]
}

export function sha256(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('hex')
}

export function makeImage(layers: readonly Uint8Array[], options: MakeOptions = {}): TestImage {
  const { architecture = process.arch === 'x64' ? 'amd64' : process.arch } = options
  const packed = layers.map(layer => (options.gzip === false ? layer : gzipSync(layer, { level: 1 })))
  const config = Buffer.from(
    JSON.stringify({
      architecture,
      os: 'linux',
      config: { Env: ['PATH=/usr/local/bin:/usr/bin:/bin'], ...options.config },
      rootfs: { type: 'layers', diff_ids: options.diffIds ?? layers.map(layer => `sha256:${sha256(layer)}`) },
      history: layers.map(() => ({ created_by: 'test' }))
    })
  )
  const parts = new Map([config, ...packed].map(bytes => [sha256(bytes), bytes]))
  return {
    image: {
      reference: options.reference ?? 'docker.io/library/test:latest',
      config: { sha256: sha256(config), size: config.byteLength },
      layers: packed.map(bytes => ({ sha256: sha256(bytes), size: bytes.byteLength })),
      architecture
    },
    parts,
    imagePart: part => Promise.resolve(pieces(parts.get(part.sha256)))
  }
}

async function* pieces(bytes: Uint8Array | undefined): AsyncGenerator<Uint8Array> {
  if (bytes === undefined) throw new Error('the image has no such part')
  for (let at = 0; at < bytes.byteLength; at += 65_536) yield bytes.subarray(at, at + 65_536)
}

/** A small Linux with a shell. The setuid copy doubles its size. */
export async function busyboxLayer({ setuid = false } = {}): Promise<Buffer> {
  const program = await readFile(BUSYBOX ?? '')
  return await tar([
    // Rootless Docker 20 makes implicit directories inaccessible.
    ...['bin/', 'etc/', 'suid/'].map(name => ({ name, type: 'directory' as const })),
    { name: 'bin/busybox', content: program },
    ...(setuid ? [{ name: 'suid/busybox', content: program, mode: 0o4755 }] : []),
    ...APPLETS.map(name => ({ name: `bin/${name}`, type: 'symlink' as const, linkname: 'busybox' })),
    { name: 'etc/passwd', content: 'root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n', mode: 0o644 },
    { name: 'etc/shadow', content: 'secret of the image\n', mode: 0o600 }
  ])
}

/** The image as `docker save` would write it. */
export async function archiveOf({ image, parts }: TestImage, name: string): Promise<Buffer> {
  const file = (sha256: string): string => `${sha256}.tar`
  return await tar([
    { name: `${image.config.sha256}.json`, content: parts.get(image.config.sha256) ?? '' },
    ...image.layers.map(layer => ({ name: file(layer.sha256), content: parts.get(layer.sha256) ?? '' })),
    {
      name: 'manifest.json',
      content: JSON.stringify([
        {
          Config: `${image.config.sha256}.json`,
          RepoTags: [name],
          Layers: image.layers.map(layer => file(layer.sha256))
        }
      ])
    }
  ])
}

/** The image as an OCI layout, whose manifest can have annotations. */
export async function layoutOf(
  { image, parts }: TestImage,
  name: string,
  annotations: Readonly<Record<string, string>>
): Promise<Buffer> {
  const named = (kind: string, part: ImagePart): object => ({
    mediaType: `application/vnd.oci.image.${kind}`,
    digest: `sha256:${part.sha256}`,
    size: part.size
  })
  const layers = image.layers.map(layer => named('layer.v1.tar+gzip', layer))
  const manifest = Buffer.from(
    JSON.stringify({ schemaVersion: 2, config: named('config.v1+json', image.config), layers, annotations })
  )
  const entry = {
    ...named('manifest.v1+json', { sha256: sha256(manifest), size: manifest.byteLength }),
    annotations: { 'org.opencontainers.image.ref.name': name }
  }
  return await tar([
    { name: 'oci-layout', content: '{"imageLayoutVersion":"1.0.0"}' },
    { name: 'index.json', content: JSON.stringify({ schemaVersion: 2, manifests: [entry] }) },
    ...[manifest, ...parts.values()].map(content => ({ name: `blobs/sha256/${sha256(content)}`, content }))
  ])
}
