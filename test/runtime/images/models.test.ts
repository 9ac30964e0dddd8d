import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { chmod, mkdir, readdir, readFile, readlink, symlink, writeFile } from 'node:fs/promises'
import { createServer, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest'
import { ModelHub } from '../../../src/runtime/images/recipes/model-hub.ts'
import { dirState, placeModel } from '../../../src/runtime/images/recipes/models.ts'
import { completeRecipe } from '../../../src/runtime/images/recipes/recipe.ts'
import { folder } from '../../support/folder.ts'
import { ModelCache } from '../../../src/runtime/images/recipes/model-cache.ts'

const control = { signal: new AbortController().signal, report: () => undefined }
let options: Parameters<typeof placeModel>[3]

beforeEach(async () => {
  const cacheDir = await folder()
  options = { ...control, cacheDir, cache: new ModelCache(cacheDir, control) }
})

afterEach(() => {
  vi.unstubAllEnvs()
})

it('follows the relative redirects of a renamed model and of a file kept in git', async () => {
  const config = '{"hidden_size": 384}'
  const etag = `"${execFileSync('git', ['hash-object', '--stdin'], { input: config }).toString().trim()}"`
  const server = createServer(({ url = '' }, response) => {
    const redirect = (headers: object) => response.writeHead(307, { ...headers, 'content-length': 5 }).end('moved')
    if (url.startsWith('/api/models/'))
      response.end(JSON.stringify({ sha: 'c'.repeat(40), siblings: [{ rfilename: 'config.json' }] }))
    else if (url.startsWith('/me/old/')) redirect({ location: url.replace('old', 'new') })
    else if (url.startsWith('/me/new/')) redirect({ location: '/api/resolve-cache/config.json', 'x-linked-etag': etag })
    else response.writeHead(200, { 'content-length': config.length }).end(config)
  })
  await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => server.close().closeAllConnections())
  vi.stubEnv('HF_ENDPOINT', `http://127.0.0.1:${(server.address() as AddressInfo).port}`)
  const dir = await folder()
  await new ModelHub(options).fetch('me/old', undefined, dir)
  expect(await readFile(join(dir, 'config.json'), 'utf8')).toBe(config)
})

describe('a faulty model hub', () => {
  const weights = Buffer.alloc(300_000, 'weights')
  const commit = 'c'.repeat(40)
  let server: Server
  let asked: string[]
  let isDamaged: boolean

  beforeEach(async () => {
    asked = []
    isDamaged = false
    server = createServer((request, response) => {
      const { method, url = '', headers } = request
      asked.push(`${url} ${headers.range ?? ''}`.trim())
      if (url.startsWith('/api/models/me/mine/revision/')) {
        const siblings = ['model.safetensors', 'pytorch_model.bin'].map(rfilename => ({ rfilename }))
        response.end(JSON.stringify({ sha: commit, siblings }))
      } else if (method === 'HEAD') {
        // The hub's response for LFS files.
        const hash = createHash('sha256').update(weights).digest('hex')
        const linked = { 'x-linked-etag': `"${hash}"`, 'x-linked-size': String(weights.length) }
        response.writeHead(302, { location: '/elsewhere', ...linked }).end()
      } else if (!url.startsWith('/me/mine/resolve/')) response.writeHead(404, { 'x-error-message': 'no such' }).end()
      else {
        const from = Number(/^bytes=(\d+)-/.exec(headers.range ?? '')?.[1] ?? 0)
        const rest = isDamaged ? Buffer.alloc(weights.length, 'x') : weights.subarray(from)
        response.writeHead(from === 0 ? 200 : 206, {
          etag: '"same"',
          'content-length': rest.length,
          ...(from === 0 ? {} : { 'content-range': `bytes ${from}-${weights.length - 1}/${weights.length}` })
        })
        // the first connection breaks in the middle of the file
        if (from > 0 || isDamaged) response.end(rest)
        else response.write(rest.subarray(0, 100_000), () => setImmediate(() => response.destroy()))
      }
    })
    await new Promise<void>(resolve => server.listen(0, '127.0.0.1', resolve))
    vi.stubEnv('HF_ENDPOINT', `http://127.0.0.1:${(server.address() as AddressInfo).port}/`)
  })
  afterEach(() => {
    server.closeAllConnections()
    server.close()
  })

  it('has an interrupted download resumed, for one weight format only', async () => {
    const dir = await folder()
    expect(await new ModelHub(options).fetch('me/mine@v1', undefined, dir)).toMatchObject({ commit })
    expect(await readdir(dir)).toEqual(['model.safetensors'])
    expect((await readFile(join(dir, 'model.safetensors'))).equals(weights)).toBe(true)
    expect(asked[0]).toBe('/api/models/me/mine/revision/v1')
    expect(asked.at(-1)).toContain('bytes=')
  })

  it('is rejected on a hash mismatch', async () => {
    isDamaged = true
    await expect(new ModelHub(options).fetch('me/mine', undefined, await folder())).rejects.toMatchObject({
      code: 'NS_E_IMAGE',
      message: expect.stringContaining('model.safetensors does not match the hash') as string
    })
  })

  it('gives actionable errors when unreachable, missing a file, or offline', async () => {
    await expect(new ModelHub(options).fetch('me/mine', ['*.gguf'], await folder())).rejects.toMatchObject({
      message: 'the model me/mine has no file *.gguf',
      remedy: 'it has model.safetensors, pytorch_model.bin'
    })
    await new Promise(resolve => server.close(resolve).closeAllConnections())
    await expect(new ModelHub(options).fetch('me/mine', undefined, await folder())).rejects.toMatchObject({
      code: 'NS_E_UNREACHABLE',
      remedy: expect.stringContaining('"folder"') as string
    })
    vi.stubEnv('HF_HUB_OFFLINE', '1')
    await expect(new ModelHub(options).fetch('me/mine', undefined, await folder())).rejects.toThrow('HF_HUB_OFFLINE')
  })
})

describe('a model from a local directory', () => {
  it('is copied, and changes are detected', async () => {
    const dir = await folder()
    await mkdir(join(dir, 'tuned/onnx'), { recursive: true })
    await writeFile(join(dir, 'tuned/config.json'), '{}')
    await writeFile(join(dir, 'tuned/onnx/model.onnx'), 'weights')
    const { models } = await completeRecipe(dir, { models: [{ name: 'me/tuned', folder: 'tuned' }] })
    const [model] = models
    if (model === undefined) throw new Error('the recipe lost its model')
    const before = await dirState(model, dir)
    expect(await dirState(model, dir)).toEqual(before)

    const root = join(dir, 'root')
    await placeModel(model, dir, root, options)
    expect(await readFile(join(root, 'models/me/tuned/onnx/model.onnx'), 'utf8')).toBe('weights')
    expect(await readlink(join(root, 'models/models--me--tuned/snapshots/folder'))).toBe('../../me/tuned')

    await writeFile(join(dir, 'tuned/config.json'), '{"changed": true}')
    expect(await dirState(model, dir)).not.toEqual(before)
    await expect(placeModel({ name: 'me/tuned', folder: 'gone' }, dir, root, options)).rejects.toMatchObject({
      code: 'NS_E_IMAGE',
      remedy: expect.stringContaining('folder') as string
    })
  })

  it('in a shared directory follows symlinks to sibling blobs, but not to user files', async () => {
    const dir = await folder({ 'team/blobs/1': 'weights', 'team/snapshots/a/config.json': '{}', key: 'secret' })
    await chmod(join(dir, 'team'), 0o777)
    const place = async () =>
      await placeModel({ name: 'me/tuned', folder: 'team/snapshots/a' }, dir, await folder(), options)
    await symlink('../../blobs/1', join(dir, 'team/snapshots/a/weights'))
    await place()
    await symlink(join(dir, 'key'), join(dir, 'team/snapshots/a/notes'))
    await expect(place()).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })

  it.each([
    ['theirs/model/notes', '../../keys/id'],
    ['theirs/model/tokenizer', '../../keys'],
    ['theirs/model/notes', '.git/config'],
    ['theirs/latest', '../keys']
  ])('rejects the bundled symlink %s to %s', async (link, target) => {
    const dir = await folder({ 'theirs/model/weights': '', 'theirs/model/.git/config': 'token', 'keys/id': 'secret' })
    await symlink(target, join(dir, link))
    const model = { name: 'me/tuned', folder: link.split('/', 2).join('/') }
    await expect(placeModel(model, dir, await folder(), options)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
    // Otherwise a cached layer would be used.
    await expect(dirState(model, dir)).rejects.toMatchObject({ code: 'NS_E_PATH_UNSAFE' })
  })

  it('must have a valid name', async () => {
    for (const name of ['../..', 'me', 'me/..', 'https://a/b'])
      await expect(completeRecipe('.', { models: [{ name }] }), name).rejects.toThrow('/models/0/name')
  })
})
