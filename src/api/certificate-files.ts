import { createPrivateKey, X509Certificate } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { createSecureContext } from 'node:tls'
import { errorMessage, NightshiftError } from '../model/errors.ts'
import type { Logger } from '../util/logger.ts'
import type { Finding } from '../model/findings.ts'
import { checkCertificate } from '../service/problems/lab-checks.ts'

const POLL_MS = 10_000

export interface KeyPair {
  readonly cert: string
  readonly key: string
}

/** A certificate and its key, read again when they are renewed. */
export class CertificateFiles implements KeyPair {
  readonly #files: KeyPair
  readonly #listeners = new Set<() => void>()
  #pair: KeyPair
  #whyUnusable: string | undefined

  private constructor(files: KeyPair, pair: KeyPair) {
    this.#files = files
    this.#pair = pair
  }

  /** @throws NS_E_CONFIG if they are unusable */
  static async open(files: KeyPair): Promise<CertificateFiles> {
    return new CertificateFiles(files, await readPair(files))
  }

  get cert(): string {
    return this.#pair.cert
  }

  get key(): string {
    return this.#pair.key
  }

  onRenewal(listener: () => void): void {
    this.#listeners.add(listener)
  }

  check(): readonly Finding[] {
    return checkCertificate(
      new X509Certificate(this.cert),
      Date.now(),
      this.#whyUnusable ?? `renew ${this.#files.cert}`
    )
  }

  /** Follows the files for the life of the process. */
  watch(log: Logger): void {
    const poll = async (): Promise<void> => {
      // unusable while a renewal has replaced only one of the two
      const read = await readPair(this.#files).catch(errorMessage)
      this.#whyUnusable = typeof read === 'string' ? read : undefined
      if (typeof read !== 'string' && read.cert !== this.cert) {
        this.#pair = read
        for (const listener of this.#listeners) listener()
        log.info({}, `the renewed certificate ${this.#files.cert} is in use`)
      }
    }
    const start = (): void => void poll().catch((err: unknown) => log.warn({ err }, 'the certificate was not checked'))
    start()
    setInterval(start, POLL_MS).unref()
  }
}

async function readPair(files: KeyPair): Promise<KeyPair> {
  try {
    const pair = { cert: await readFile(files.cert, 'utf8'), key: await readFile(files.key, 'utf8') }
    createSecureContext(pair)
    // an empty file, or a key of another type, passes the check above
    if (!new X509Certificate(pair.cert).checkPrivateKey(createPrivateKey(pair.key))) throw new Error('they differ')
    return pair
  } catch (error) {
    throw new NightshiftError(
      'NS_E_CONFIG',
      `${files.cert} and ${files.key} do not work as a certificate and its key: ${errorMessage(error)}`,
      { remedy: 'check that both can be read, are PEM, and belong to each other' }
    )
  }
}
