import { once } from 'node:events'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { connectEngine, type EngineInfo } from '../../../src/runtime/containers/engine.ts'
import { folder } from '../../support/folder.ts'

/** What a node concludes from a container engine with this response to `GET /info`. */
export async function engineThatReports(info: object): Promise<EngineInfo> {
  const socket = join(await folder(), 'engine.sock')
  const server = createServer((_, response) => response.setHeader('connection', 'close').end(JSON.stringify(info)))
  await once(server.listen(socket), 'listening')
  try {
    return (await connectEngine(socket, new AbortController().signal)).info
  } finally {
    await once(server.close(), 'close')
  }
}
