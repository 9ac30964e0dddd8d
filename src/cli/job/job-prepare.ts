import { json } from 'node:stream/consumers'
import { NightshiftError } from '../../model/errors.ts'
import { type Address, connect, findCoordinator } from '../../sdk/client/connect.ts'
import { requestOf, type RunRequest } from '../../sdk/jobs/run-request.ts'
import type { JobIntent } from '../../sdk/jobs/build-job.ts'
import type { AssetPushOptions } from '../../sdk/assets/push-asset.ts'

interface Preparation {
  readonly request?: RunRequest
  readonly intent?: JobIntent
  /** instead of a request */
  readonly push?: { readonly name: string; readonly source: string; readonly options?: AssetPushOptions }
  readonly address?: Address
  readonly dataDir?: string
}

/**
 * Reads a `Preparation` from standard input, uploads its blocks, and prints the body for `POST /jobs`. The Python
 * client calls this, so that templates, packages, images, assets and hidden files have one implementation.
 */
export async function printPreparedJob(): Promise<void> {
  const { request, push, intent, address, dataDir } = ((await json(process.stdin).catch(() => null)) ??
    {}) as Preparation
  if ((request ?? push) === undefined)
    throw new NightshiftError('NS_E_USAGE', 'standard input is not JSON with a "request"', {
      remedy: 'use "nightshift job run" to submit a job'
    })
  const client = await (address === undefined ? findCoordinator(dataDir) : connect(address))
  const reply = {
    request: request && (await requestOf(client, request, intent)),
    asset: push && (await client.assets.push(push.name, push.source, push.options))
  }
  process.stdout.write(`${JSON.stringify(reply)}\n`)
}
