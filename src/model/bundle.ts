// A bundle is an archive of Nightshift with its Node. A lab offers one to volunteers who have neither.
import { isNewer } from './versions.ts'

/** The name of a bundle's one directory, with its version and its architecture. */
const BUNDLE_NAME = /^nightshift-(\d{1,9}\.\d{1,9}\.\d{1,9}[\w.+-]{0,40})-linux-(\w{1,16})$/
/** Has nothing that a shell or a terminal interprets inside single quotes. */
const DOWNLOAD_URL = /^https?:\/\/[\w.~:/?@%&=+,[\]-]{1,1000}$/

/** Where a bundle installs itself, below the home directory. */
export const BUNDLE_HOME = '.local/lib/nightshift'
export const BUNDLE_COMMAND = '.local/bin/nightshift'

export interface BundleOffer {
  readonly name: string
  readonly url: string
  readonly sha256: string
}

/** Volunteers paste an offer into a shell, so nobody stores or shows one that fails this test. */
export function isValidOffer({ name, url, sha256 }: BundleOffer): boolean {
  return BUNDLE_NAME.test(name) && DOWNLOAD_URL.test(url) && /^[0-9a-f]{64}$/.test(sha256)
}

export function bundleRelease(name: string): { readonly version: string; readonly arch: string } {
  const [, version = '', arch = ''] = BUNDLE_NAME.exec(name) ?? []
  return { version, arch }
}

/** Whether the bundle can upgrade a machine of this version and architecture. */
export function isUpgrade({ name }: BundleOffer, version: string, arch: string): boolean {
  const offered = bundleRelease(name)
  return offered.arch === arch && isNewer(offered.version, version)
}

/**
 * The two lines that install or upgrade Nightshift, and lend the machine.
 * @param invitation not needed on a machine that lends already
 */
export function installLines({ name, url, sha256 }: BundleOffer, invitation = ''): readonly string[] {
  const file = `${name}.tar.gz`
  const verify = `echo '${sha256}  ${file}' | sha256sum -c`
  // a second machine behind one address has to wait for the page's rate limit
  return [
    `cd && curl --retry 100 -fLgo ${file} '${url}' && ${verify} && tar -xzf ${file} && sh ${name}/install`,
    `~/${BUNDLE_COMMAND} lend ${invitation}`.trim()
  ]
}

export const TRUST_NOTICE = "Running the lab's download means trusting the lab with your account on this machine."
