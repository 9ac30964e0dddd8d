import { execFileSync } from 'node:child_process'

/** A private key and self-signed certificate for an address, as PEM. */
export function selfSignedCertificate(ip = '127.0.0.1'): string {
  const kind = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-keyout', '-']
  const subject = ['-subj', '/CN=nightshift', '-addext', `subjectAltName=IP:${ip}`]
  return execFileSync('openssl', ['req', '-x509', ...kind, ...subject], { stdio: 'pipe' }).toString()
}
