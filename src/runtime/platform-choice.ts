import type { Block, Manifest, Platform } from '../model/block.ts'
import { NightshiftError } from '../model/errors.ts'

type PlatformFields = Pick<Manifest, 'platform' | 'platform_config' | 'entrypoint'>

const STOCK_IMAGE =
  /^(?:(?:docker\.io|index\.docker\.io)\/)?(?:library\/)?python(?::[\w.-]+)?(?:@sha256:[0-9a-f]{64})?$/

/**
 * Picks a block's platform, running container blocks as `python-wasm` if that is allowed and possible.
 * @param onContainers called with the reason if it is not possible
 */
export function choosePlatform(
  manifest: PlatformFields,
  allowWasm: boolean,
  onContainers: (why: string) => void
): Platform {
  const { platform, platform_config } = manifest
  if (platform !== 'docker' || !(allowWasm || platform_config.allow_wasm === true)) return platform
  const why = whyNoWasm(manifest)
  if (why === undefined) return 'python-wasm'
  onContainers(why)
  return platform
}

/**
 * Why a container block cannot run as `python-wasm`, if it cannot. Stock Python images qualify because they too have
 * only the standard library.
 */
function whyNoWasm({ entrypoint, platform_config }: PlatformFields): string | undefined {
  const image = platform_config.container ?? ''
  if (!entrypoint.endsWith('.py')) return `its entrypoint ${entrypoint} is not a Python file`
  if (!STOCK_IMAGE.test(image)) return `its image ${image === '' ? '(none)' : image} is not a stock python image`
  return (platform_config.network ?? 'none') !== 'none' ? 'it asks for the network' : undefined
}

/**
 * All workers would agree on an overflow, so verification cannot find it.
 * @throws NS_E_PACKAGES if the block would run numpy in WebAssembly, and its manifest does not allow for that
 */
export function checkIntegerWidth({ manifest, files }: Block, platform: Platform): void {
  if (platform !== 'python-wasm' || manifest.platform_config.allow_int32 === true) return
  if (!files.some(({ path }) => /^((python|site)-packages\/)?numpy\/__init__\.pyc?$/.test(path))) return
  throw new NightshiftError(
    'NS_E_PACKAGES',
    `${manifest.name} uses numpy, whose default integer has 32 bits on python-wasm and overflows without an error`,
    {
      remedy:
        'run it in a container, with 64 bits: nightshift app new NAME --requirements requirements.txt; or pass ' +
        'dtype=np.int64 where needed, and set "allow_int32": true in "platform_config" of manifest.json'
    }
  )
}
