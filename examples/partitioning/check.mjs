import { execFile } from 'node:child_process'
import { readdir, readFile, stat } from 'node:fs/promises'
import { extname, join } from 'node:path'
import { promisify } from 'node:util'
import { gunzipSync, inflateRawSync } from 'node:zlib'

const run = promisify(execFile)

/** Compares a case's result with the expected file or directory. */
export async function check({ dir, out, library, chosen, chunks }) {
  const wanted = join(dir, chosen.expected)
  const isDirectory = (await stat(wanted)).isDirectory()
  const [expected, found] = await Promise.all([
    isDirectory ? contents(wanted, library) : [['', await read(wanted, library)]],
    contents(out, library)
  ])
  const page = found.findIndex(([name]) => name === 'index.html')
  const [[, html] = []] = page < 0 ? [] : found.splice(page, 1)
  const isSame = isDirectory
    ? found.length === expected.length &&
      found.every(([name, bytes], i) => name === expected[i][0] && bytes.equals(expected[i][1]))
    : found.length > 0 && found.every(([, bytes]) => bytes.equals(expected[0][1]))
  const isRightCount = chunks === chosen.chunks
  const same = SAME[extname(found[0]?.[0] ?? '')] ?? 'the same bytes'
  const checks = [
    {
      what: `${chosen.partitioner} makes ${chosen.chunks} chunks${isRightCount ? '' : `, not ${chunks}`}`,
      holds: isRightCount
    },
    { what: `${chosen.assembler} joins them to ${same} as ${chosen.expected}`, holds: isSame }
  ]
  if (html === undefined) return { checks }
  const isShown = found.every(([name]) => html.includes(`<img src="${name}"`))
  return { checks: [...checks, { what: 'a page shows them', holds: isShown }] }
}

/** Normalizes files that have several valid encodings. */
const SAME = { '.wav': 'the same samples', '.png': 'the same pixels', '.mp4': 'the same frames at the same times' }

async function read(path, sharp) {
  const kind = extname(path)
  if (kind === '.mp4') {
    // Force the format: ffmpeg would follow a playlist in a worker's file.
    const { stdout } = await run('ffmpeg', ['-v', 'error', '-f', 'mp4', '-i', path, '-map', '0:v:0', '-f', 'framemd5', '-'])
    return Buffer.from(stdout)
  }
  if (kind === '.png' && sharp !== undefined) return await sharp(path).removeAlpha().raw().toBuffer()
  const bytes = await readFile(path)
  return kind === '.wav' ? bytes.subarray(bytes.indexOf('data') + 8) : bytes
}

/** Lists files recursively by name, including archive members. */
async function contents(dir, sharp) {
  const entries = await readdir(dir, { recursive: true, withFileTypes: true })
  const files = []
  for (const path of entries
    .filter(entry => entry.isFile() && !entry.name.startsWith('.'))
    .map(entry => join(entry.parentPath, entry.name))) {
    if (path.endsWith('.zip')) files.push(...unzipped(await readFile(path)))
    else if (path.endsWith('.tar.gz')) files.push(...untarred(gunzipSync(await readFile(path))))
    else files.push([path.slice(dir.length + 1), await read(path, sharp)])
  }
  return files.sort(([a], [b]) => (a < b ? -1 : 1))
}

/** Reads the files in a zip's central directory. */
function* unzipped(zip) {
  for (let at = zip.readUInt32LE(zip.lastIndexOf('PK\x05\x06') + 16); zip.readUInt32LE(at) === 0x02014b50;) {
    const [name, extra, comment] = [28, 30, 32].map(offset => zip.readUInt16LE(at + offset))
    const head = zip.readUInt32LE(at + 42)
    const start = head + 30 + zip.readUInt16LE(head + 26) + zip.readUInt16LE(head + 28)
    const data = zip.subarray(start, start + zip.readUInt32LE(at + 20))
    yield [zip.toString('utf8', at + 46, at + 46 + name), zip.readUInt16LE(at + 10) === 0 ? data : inflateRawSync(data)]
    at += 46 + name + extra + comment
  }
}

function* untarred(tar) {
  for (let at = 0; at < tar.length && tar[at] !== 0;) {
    const size = Number.parseInt(tar.toString('latin1', at + 124, at + 136), 8)
    yield [tar.toString('utf8', at, tar.indexOf(0, at)), tar.subarray(at + 512, at + 512 + size)]
    at += 512 + Math.ceil(size / 512) * 512
  }
}
