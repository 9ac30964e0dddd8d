import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { basename, dirname, join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { ZipFile } from 'yazl'

export type Files = Readonly<Record<string, string | Buffer>>

export function writeFiles(root: string, files: Files): void {
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(dirname(join(root, name)), { recursive: true })
    writeFileSync(join(root, name), content, { mode: 0o755 })
  }
}

/** A wheel whose module has a `value`, which its console script prints. By default it is too large to be sent. */
export async function wheel(
  name: string,
  version: string,
  { requires = '', value = version, platform = 'any', modules = 100, extra = {} } = {}
): Promise<Files> {
  const info = `${name}-${version}.dist-info`
  const metadata = `Metadata-Version: 2.1\nName: ${name}\nVersion: ${version}\n`
  const files = Object.entries<string>({
    [`${name}/__init__.py`]: `value = "${value}"\ndef main(): print(value)\n`,
    ...Object.fromEntries(Array.from({ length: modules }, (_, i) => [`${name}/m${i}.py`, ''])),
    ...extra,
    [`${info}/METADATA`]: metadata + (requires && `Requires-Dist: ${requires}\n`),
    [`${info}/WHEEL`]: `Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-${platform}\n`,
    [`${info}/entry_points.txt`]: `[console_scripts]\n${name}-cli = ${name}:main\n`
  })
  const zip = new ZipFile()
  let record = `${info}/RECORD,,\n`
  for (const [path, text] of files) {
    zip.addBuffer(Buffer.from(text), path)
    record += `${path},sha256=${createHash('sha256').update(text).digest('base64url')},${text.length}\n`
  }
  zip.addBuffer(Buffer.from(record), `${info}/RECORD`)
  zip.end()
  return { [`${name}-${version}-py3-none-${platform}.whl`]: await buffer(zip.outputStream) }
}

/** A package index on loopback. It answers once `gate` has resolved, and with `login` only to that `user:password`. */
export async function serveIndex(wheels: readonly Files[], login?: string) {
  const files = new Map(wheels.flatMap(entry => Object.entries(entry)))
  const hashOf = (file: string) =>
    createHash('sha256')
      .update(files.get(file) ?? '')
      .digest('hex')
  const server = createServer(({ url = '', headers: { authorization } }, response) => {
    if (login !== undefined && authorization !== `Basic ${btoa(login)}`) return void response.writeHead(401).end()
    const name = basename(url)
    index.requests.push(name)
    index.pending++
    response.on('close', () => index.pending--)
    const links = [...files.keys()].filter(file => file.startsWith(`${name}-`))
    const body =
      files.get(name) ?? links.map(file => `<a href="/${file}#sha256=${hashOf(file)}">${file}</a>`).join('\n')
    const headers = { 'content-type': 'text/html', 'cache-control': 'no-store' }
    void index.gate.then(() => response.writeHead(body.length > 0 ? 200 : 404, headers).end(body))
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const index = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/simple`,
    requests: [] as string[],
    pending: 0,
    gate: Promise.resolve(),
    close: () => server.close().closeAllConnections()
  }
  return index
}
