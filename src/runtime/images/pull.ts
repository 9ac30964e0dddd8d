import { NightshiftError } from '../../model/errors.ts'
import { totalSize } from '../../model/files.ts'
import type { ImagePart, ImageVariant } from '../../model/machine.ts'
import type { DurableBlobStore } from '../../model/services.ts'
import { roundedMib } from '../../model/units.ts'
import type { BoundedMap } from '../../util/bounded-map.ts'
import { verifiedLayer } from './layers.ts'
import { type ManifestDocument, parseConfig } from './manifests.ts'
import { formatReference, type ImageReference } from './references.ts'
import { readToParse, type RegistryClient } from './registry.ts'

export interface Pull {
  readonly client: RegistryClient
  readonly reference: ImageReference
  readonly blobs: DurableBlobStore
  readonly maxBytes: number
  /** Only these stored layers are reused: a malicious registry could list any local blob, to leak it to a worker. */
  readonly knownLayers: ReadonlySet<string>
  /** layers already downloaded, so that an interrupted pull can resume */
  readonly fetched: BoundedMap<string, true>
  readonly signal: AbortSignal
  readonly onProgress: ((bytes: number, total?: number) => void) | undefined
}

/** Downloads and verifies the config and layers of one architecture. */
export async function pullVariant(
  manifest: ManifestDocument,
  pull: Pull
): Promise<ImageVariant & { readonly unpackedBytes: number }> {
  const { client, reference, blobs, maxBytes, knownLayers, fetched, signal, onProgress } = pull
  const full = formatReference(reference)
  const config = partOf(manifest.config)
  const layers = manifest.layers.map(partOf)
  const packed = totalSize(layers)
  if (packed > maxBytes)
    throw new NightshiftError(
      'NS_E_TOO_LARGE',
      `the image ${full} has ${roundedMib(packed)} MiB packed, ${roundedMib(maxBytes)} MiB unpacked are allowed here`,
      { remedy: 'raise --max-image-size of the coordinator' }
    )
  const bytes = await readToParse(await client.blob(reference, `sha256:${config.sha256}`, signal), signal)
  requireSize(config, bytes.byteLength)
  const parsed = parseConfig(bytes, full)
  await blobs.put(bytes, { expect: config.sha256 })
  const allowance = { bytes: maxBytes, signal }
  let done = 0
  for (const [i, layer] of layers.entries()) {
    const before = done
    const reportProgress = (bytes: number): void => onProgress?.(before + bytes, packed)
    done += layer.size
    if ((knownLayers.has(layer.sha256) || fetched.has(layer.sha256)) && (await blobs.has(layer.sha256))) {
      requireSize(layer, await blobs.size(layer.sha256))
      continue
    }
    const data = withProgress(await client.blob(reference, `sha256:${layer.sha256}`, signal), reportProgress)
    const verified = verifiedLayer(layer, parsed.rootfs.diff_ids[i] ?? '', data, allowance)
    await blobs.put(verified, { expect: layer.sha256, signal })
    fetched.set(layer.sha256, true)
  }
  // layers that were here already are not counted
  const unpackedBytes = Math.max(packed, maxBytes - allowance.bytes)
  return { config, layers, architecture: parsed.architecture, unpackedBytes }
}

export async function* withProgress(
  data: AsyncIterable<Uint8Array>,
  onProgress: Pull['onProgress']
): AsyncGenerator<Uint8Array> {
  let done = 0
  for await (const piece of data) {
    onProgress?.((done += piece.length))
    yield piece
  }
}

function partOf({ digest, size }: { readonly digest: string; readonly size: number }): ImagePart {
  return { sha256: digest.slice('sha256:'.length), size }
}

/** Eviction relies on declared sizes. A false one could evict every other image or evade the quota. */
function requireSize({ sha256, size }: ImagePart, found: number | undefined): void {
  if (found !== size)
    throw new NightshiftError(
      'NS_E_IMAGE',
      `its part sha256:${sha256.slice(0, 12)}… does not have the ${size} bytes announced`
    )
}
