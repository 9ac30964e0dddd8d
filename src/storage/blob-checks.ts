import { NightshiftError } from '../model/errors.ts'
import type { PutOptions } from '../model/services.ts'

export function checkBlobSize(size: number, { maxBytes }: PutOptions): void {
  if (maxBytes === undefined || size <= maxBytes) return
  throw new NightshiftError('NS_E_TOO_LARGE', `content is larger than the ${maxBytes} bytes allowed here`, {
    remedy: 'make it smaller or raise the limit'
  })
}

export function checkHash(sha256: string, { expect }: PutOptions): void {
  if (expect === undefined || sha256 === expect) return
  throw new NightshiftError('NS_E_BLOB_CORRUPT', `content has SHA-256 ${sha256}, but ${expect} was expected`, {
    remedy: 'fetch it again, from another peer if it happens twice'
  })
}

export function missingBlob(sha256: string): NightshiftError {
  return new NightshiftError('NS_E_BLOB_MISSING', `no content with SHA-256 ${sha256.slice(0, 64)} is stored here`, {
    remedy: 'fetch it from a peer that has it, or upload it again'
  })
}
