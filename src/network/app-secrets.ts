import type { Libp2p } from '@libp2p/interface'
import { Type } from '@sinclair/typebox'
import { unref } from '#timers'
import { asNightshiftError, errorMessage, NightshiftError } from '../model/errors.ts'
import { LIMITS } from '../model/limits.ts'
import { JOB_ID_PATTERN, type Variables } from '../model/task.ts'
import type { Transport } from '../protocol/transport.ts'
import type { Logger } from '../util/logger.ts'
import { SharedLoad } from '../util/shared-load.ts'
import { connectionTo } from './blob-client.ts'
import { serveJsonRequests, sendJsonRequest } from './json-request.ts'

export const APP_SECRETS = {
  name: '/nightshift/secrets/1.0.0',
  request: Type.Object({ jobId: Type.String({ pattern: JOB_ID_PATTERN.source }) }),
  response: Type.Union([
    Type.Object({
      variables: Type.Record(
        // Names cannot contain "=" or NUL.
        Type.String({ pattern: '^[A-Za-z0-9_.-]{1,256}$' }),
        Type.String({ maxLength: LIMITS.secretBytes, pattern: '^[^\\0]*$' }),
        { additionalProperties: false, maxProperties: 1024 }
      )
    }),
    Type.Object({ refusal: Type.String({ maxLength: LIMITS.reasonChars }) })
  ]),
  requestBytes: 256,
  // Allows for JSON escapes and variable names.
  responseBytes: 4 * LIMITS.secretBytes,
  responseTimeoutMs: 10_000,
  maxStreams: 8
}

/**
 * Looks up a job's secrets as environment variables.
 * @throws NightshiftError if the peer is not authorized; the message is sent to it
 */
export type SecretsFor = (peer: string, jobId: string) => Promise<Variables>

/** Serves job secrets to workers. They use a separate stream and are never persisted. */
export async function serveSecrets(node: Libp2p, secretsFor: SecretsFor, log: Logger): Promise<void> {
  await serveJsonRequests(
    node,
    APP_SECRETS,
    log,
    async ({ jobId }, { remotePeer }) =>
      await secretsFor(remotePeer.toString(), jobId).then(
        variables => ({ variables }),
        (error: unknown) => ({ refusal: asNightshiftError(error).message.slice(0, LIMITS.reasonChars) })
      )
  )
}

/** Tasks of a job that start within this window share a response, because streams are limited. */
const CACHE_MS = 1000

/**
 * Creates the client that fetches a leased job's secrets from its coordinator.
 * @throws NS_E_UNAUTHORIZED with the coordinator's reason; NS_E_UNREACHABLE if it does not respond
 */
export function secretsClient(node: Libp2p): Transport['secrets'] {
  const responses = new Map<string, SharedLoad<Variables>>()
  return async (peer, jobId, signal) => {
    const key = `${peer} ${jobId}`
    const known = responses.get(key)
    if (known?.abandoned === false) return await known.wait(signal)
    const asked = new SharedLoad(async until => await fetchSecrets(node, peer, jobId, until))
    responses.set(key, asked)
    const forget = (): void => {
      if (responses.get(key) === asked) responses.delete(key)
    }
    try {
      return await asked.wait(signal)
    } catch (error) {
      forget()
      throw error
    } finally {
      unref(setTimeout(forget, CACHE_MS))
    }
  }
}

async function fetchSecrets(node: Libp2p, peer: string, jobId: string, signal: AbortSignal): Promise<Variables> {
  const response = await sendJsonRequest(connectionTo(node, peer), APP_SECRETS, { jobId }, signal).catch(
    (cause: unknown) => {
      signal.throwIfAborted()
      throw new NightshiftError(
        'NS_E_UNREACHABLE',
        `the coordinator did not give the secrets: ${errorMessage(cause)}`,
        { remedy: 'the task runs again when it answers', cause }
      )
    }
  )
  if ('variables' in response) return response.variables
  throw new NightshiftError('NS_E_UNAUTHORIZED', `the coordinator gives no secrets for ${jobId}: ${response.refusal}`)
}
