import { once } from 'node:events'
import { PassThrough } from 'node:stream'
import { Type } from '@sinclair/typebox'
import { errorView, NightshiftError } from '../../model/errors.ts'
import { MapParametersSchema } from '../../model/map.ts'
import type { MapResult, MapSummary } from '../../commands/client/map.ts'
import { OWNER } from '../../service/users.ts'
import { Nightshift } from '../../sdk/client/nightshift.ts'
import { sendStreaming } from '../streaming-response.ts'
import { clientDisconnectSignal } from '../server.ts'
import { forAdmins, type Routes, streams } from './common-schemas.ts'

/** One line of the response. The last is a summary or an error. */
export type MapLine =
  | { readonly result: MapResult }
  | { readonly waiting: string | null }
  | { readonly summary: Omit<MapSummary, 'results'> }
  | { readonly error: { readonly code: string; readonly message: string; readonly remedy?: string | undefined } }

const Body = Type.Object(
  {
    ...MapParametersSchema.properties,
    cwd: Type.String({ pattern: '^/', description: "an absolute path on the coordinator's machine" })
  },
  { additionalProperties: false }
)

/** @param localToken undefined for the API that other machines reach */
export function mapRoute(server: Routes, localToken: string | undefined): void {
  server.post(
    '/map',
    forAdmins("Run a command for each input in a directory of the coordinator's machine; answers lines of JSON", {
      body: Body,
      response: streams('application/x-ndjson')
    }),
    async ({ body, user, keyId, tokenId, socket: { localPort } }, reply) => {
      // An administrator can issue a key in the owner's name.
      const isOwner = user.id === OWNER && keyId === undefined && tokenId === undefined
      if (!isOwner || localToken === undefined || localPort === undefined)
        throw new NightshiftError('NS_E_FORBIDDEN', "only the coordinator's owner may run commands, from its machine", {
          remedy: 'use the token in api.json of its data directory; with a key, use nightshift.map()'
        })
      const client = new Nightshift({ url: `http://127.0.0.1:${localPort}`, token: localToken, pid: process.pid })
      const signal = clientDisconnectSignal(reply)
      const lines = new PassThrough({ objectMode: true, highWaterMark: 1 })
      const send = (line: MapLine): boolean => lines.write(line)
      let waiting: string | null = null
      void client
        .map({
          ...body,
          signal,
          onWaiting: reason => {
            if ((reason ?? null) !== waiting) send({ waiting: (waiting = reason ?? null) })
          },
          onResult: async result => {
            if (!send({ result })) await once(lines, 'drain', { signal })
          }
        })
        .then(
          ({ results: _, ...summary }) => send({ summary }),
          (error: unknown) => send({ error: errorView(error) })
        )
        .finally(() => lines.end())
      return await sendStreaming(reply, 'lines', lines)
    }
  )
}
