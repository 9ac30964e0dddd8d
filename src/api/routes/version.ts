import { Type } from '@sinclair/typebox'
import { PROTOCOL_VERSION } from '../../model/versions.ts'
import { VERSION } from '../../util/program-files.ts'
import { about, type Routes } from './common-schemas.ts'

const VersionSchema = Type.Object({
  version: Type.String({ description: 'the release' }),
  protocol: Type.Integer({ description: 'nodes and SDKs work together only if theirs are equal' })
})

export function versionRoute(server: Routes): void {
  server.get('/version', about("The coordinator's version", { response: { 200: VersionSchema } }), async () => ({
    version: VERSION,
    protocol: PROTOCOL_VERSION
  }))
}
