// Serves the directories below ROOT/OWNER/NAME as a model hub does, over HTTPS and with a redirect to a "CDN".
// Arguments: ROOT, a file with key and certificate, the address to listen on.
import { hash } from 'node:crypto'
import { createReadStream, existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { createServer } from 'node:https'
import { join } from 'node:path'

const [root, pemFile, address] = process.argv.slice(2)
const pem = readFileSync(pemFile)
const COMMIT = 'c'.repeat(40)

function respond({ method, url, headers }, response) {
  const [, about] = /^\/api\/models\/([^/]+\/[^/]+)\/revision\//.exec(url) ?? []
  const [, model, path] = /^\/([^/]+\/[^/]+)\/resolve\/\w+\/(.+)$/.exec(url) ?? []
  const file = join(root, about ?? (model === undefined ? url.replace('/cdn/', '') : `${model}/${path}`))
  if (!existsSync(file)) return response.writeHead(404).end()
  if (about !== undefined) {
    const names = readdirSync(file, { recursive: true }).filter(name => statSync(join(file, name)).isFile())
    return response.end(JSON.stringify({ sha: COMMIT, siblings: names.map(rfilename => ({ rfilename })) }))
  }
  const { size } = statSync(file)
  if (model !== undefined) {
    const linked = method === 'HEAD' && { 'x-linked-etag': hash('sha256', readFileSync(file)), 'x-linked-size': size }
    return response.writeHead(302, { location: `/cdn/${model}/${path}`, ...linked }).end()
  }
  const [range, first = 0, last] = /^bytes=(\d+)-(\d+)?$/.exec(headers.range ?? '') ?? []
  const [start, end] = [Number(first), Number(last ?? size - 1)]
  response.writeHead(range === undefined ? 200 : 206, {
    'content-length': end - start + 1,
    ...(range !== undefined && { 'content-range': `bytes ${start}-${end}/${size}` })
  })
  createReadStream(file, { start, end }).pipe(response)
}

createServer({ key: pem, cert: pem }, respond).listen(443, address, () => console.log('listening'))
