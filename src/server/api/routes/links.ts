import type { FastifyRequest } from 'fastify'
import { NightshiftError } from '../../../model/errors.ts'
import type { FileRef } from '../../../model/files.ts'
import type { User } from '../../service/records.ts'
import type { Service } from '../../service/service.ts'

/** How long a link to upload or to download works, milliseconds. */
const LINK_MS = 48 * 3_600_000

export interface Signed {
  /** the user who asked for it */
  readonly by: string
  /** the API key that they asked with, whose end is also its own */
  readonly keyId?: string
  readonly until: number
  readonly signature: string
  readonly sha256?: string
}

/** Addresses that need no header: the signature in them allows one thing, for a while. */
export function fileLinks({ key, people, jobList }: Service) {
  /** Users choose ids: that of a deleted draft can be another user's by now. Input comes from a job's own user. */
  const mayUse = (user: User, { method, params }: FastifyRequest): boolean => {
    const { id } = params as { readonly id: string }
    const whose = jobList.order(id)?.user ?? user.id
    return whose === user.id || (method !== 'PUT' && jobList.isVisible(user, id))
  }
  const make = (request: FastifyRequest, path: string, sha256 = ''): string => {
    const until = Date.now() + LINK_MS
    const [by, keyId] = [request.user.id, request.keyId]
    const signature = key.sign(signedText(path, { by, keyId, until, sha256 }))
    const content = sha256 === '' ? '' : `&sha256=${sha256}`
    const who = keyId === undefined ? `by=${by}` : `by=${by}&keyId=${keyId}`
    return `${request.protocol}://${request.host}${path}?${who}&until=${until}&signature=${signature}${content}`
  }
  return {
    /** where the input file of a job is sent with PUT */
    upload: (request: FastifyRequest, jobId: string) => make(request, `/v1/computing/uploads/${jobId}`),
    /** where an output file of a job is read; it says which content that is, so that no list must be searched for it */
    download: (request: FastifyRequest, jobId: string, { path, sha256 }: FileRef) =>
      make(request, `/v1/computing/files/${jobId}/${path.split('/').map(encodeURIComponent).join('/')}`, sha256),
    /** where all output files of a job are read as one zip archive */
    archive: (request: FastifyRequest, jobId: string) => make(request, `/v1/computing/archives/${jobId}`),
    /**
     * Says who asked for a link.
     * @throws NS_E_UNAUTHORIZED when the address was changed, its time is over, or its user has lost the right
     */
    check: (request: FastifyRequest, link: Signed): { readonly user: User; readonly keyId: string | undefined } => {
      const { by, keyId, until, signature } = link
      const [path = ''] = request.url.split('?')
      const isValid = until > Date.now() && key.isSigned(signedText(path, link), signature)
      const user = isValid ? people.user(by) : undefined
      if (user !== undefined && people.isStill(user, keyId) && mayUse(user, request)) return { user, keyId }
      throw new NightshiftError('NS_E_UNAUTHORIZED', 'this link is not valid, or not any more', {
        remedy: 'ask for the job again: its answer has a new link'
      })
    }
  }
}

function signedText(path: string, { by, keyId, until, sha256 = '' }: Omit<Signed, 'signature'>): string {
  return `${path} ${by} ${keyId ?? '-'} ${until} ${sha256}`
}
