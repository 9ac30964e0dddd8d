import type { FastifyRequest } from 'fastify'
import { NightshiftError } from '../../model/errors.ts'
import type { FileRef } from '../../model/files.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'

const URL_TTL_MS = 48 * 3_600_000

export interface Signed {
  /** the user it was issued to */
  readonly by: string
  /** the API key it was issued with; the URL is valid only as long as the key */
  readonly keyId?: string
  readonly until: number
  readonly signature: string
  readonly sha256?: string
}

/** Signed URLs, which grant temporary access to one resource without a token. */
export function signedFileUrls({ key, people, jobList }: Service) {
  /** Clients choose job ids, so a deleted draft's id may now be another user's. Only a job's user may upload. */
  const mayUse = (user: User, { method, params }: FastifyRequest): boolean => {
    const { id } = params as { readonly id: string }
    const whose = jobList.order(id)?.user ?? user.id
    return whose === user.id || (method !== 'PUT' && jobList.isVisible(user, id))
  }
  const make = (request: FastifyRequest, path: string, sha256 = ''): string => {
    const until = Date.now() + URL_TTL_MS
    const [by, keyId] = [request.user.id, request.keyId]
    const signature = key.sign(signedText(path, { by, keyId, until, sha256 }))
    const content = sha256 === '' ? '' : `&sha256=${sha256}`
    const who = keyId === undefined ? `by=${by}` : `by=${by}&keyId=${keyId}`
    return `${request.protocol}://${request.host}${path}?${who}&until=${until}&signature=${signature}${content}`
  }
  return {
    /** URL to PUT a job's input file to */
    upload: (request: FastifyRequest, jobId: string) => make(request, `/v1/computing/uploads/${jobId}`),
    /** URL of an output file; it carries the content hash, which saves a search of the output list */
    download: (request: FastifyRequest, jobId: string, { path, sha256 }: FileRef) =>
      make(request, `/v1/computing/files/${jobId}/${path.split('/').map(encodeURIComponent).join('/')}`, sha256),
    /** URL of a zip archive of all output files */
    archive: (request: FastifyRequest, jobId: string) => make(request, `/v1/computing/archives/${jobId}`),
    /**
     * Verifies a signed URL and returns its user.
     * @throws NS_E_UNAUTHORIZED if it was altered or has expired, or its user has lost access
     */
    check: (request: FastifyRequest, link: Signed): { readonly user: User; readonly keyId: string | undefined } => {
      const { by, keyId, until, signature } = link
      const [path = ''] = request.url.split('?')
      const isValid = until > Date.now() && key.isSigned(signedText(path, link), signature)
      const user = isValid ? people.user(by) : undefined
      if (user !== undefined && people.isStillAuthorized(user, keyId) && mayUse(user, request)) return { user, keyId }
      throw new NightshiftError('NS_E_UNAUTHORIZED', 'this signed URL is invalid or has expired', {
        remedy: 'fetch the job again to get a new URL'
      })
    }
  }
}

function signedText(path: string, { by, keyId, until, sha256 = '' }: Omit<Signed, 'signature'>): string {
  return `${path} ${by} ${keyId ?? '-'} ${until} ${sha256}`
}
