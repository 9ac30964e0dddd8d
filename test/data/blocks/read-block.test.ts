import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { symlink } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readBlock } from '../../../src/data/blocks/block-directory.ts'
import { readBlockWithPackages } from '../../../src/data/blocks/python-packages.ts'
import type { Manifest } from '../../../src/model/block.ts'
import { textOf } from '../../support/bytes.ts'
import { folder } from '../../support/folder.ts'

const PLAIN = {
  name: 'demo',
  version: '1.0',
  platform: 'docker',
  platform_config: { container: 'python:3' },
  entrypoint: 'main.py'
}

async function manifestOf(
  manifest: object | string,
  files: Record<string, string> = { 'app/main.py': '' }
): Promise<Manifest> {
  return (await readBlock(await folder({ 'manifest.json': manifest, ...files }))).block.manifest
}

it('limits manifest keys to bound the cost of normalization', async () => {
  const keys = Object.fromEntries(Array.from({ length: 1001 }, (_, i) => [`key${i}`, 0]))
  await expect(manifestOf({ ...PLAIN, ...keys })).rejects.toThrow('more than 1000 keys')
})

describe('spellings of manifest.json', () => {
  const canonical = {
    name: 'flux',
    version: '1.0',
    type: 'app',
    description: 'd',
    entrypoint: 'main.py',
    platform: 'docker',
    platform_config: { container: 'a/b:1', private_image: true },
    device_requirements: { min_cpu: 2, min_memory: 8, gpu: ['NVIDIA A100'] },
    determinism: 'bitwise'
  }
  it.each<[string, object | string]>([
    ['snake_case', { ...canonical }],
    [
      'capitals',
      {
        Name: 'flux',
        Version: '1.0',
        Description: 'd',
        Entrypoint: 'main.py',
        Platform: 'docker',
        Platform_Config: { Container: 'a/b:1', PRIVATE_IMAGE: true },
        Device_Requirements: { MIN_CPU: 2, Min_Memory: 8, GPU: ['NVIDIA A100'] }
      }
    ],
    [
      'camelCase',
      {
        name: 'flux',
        version: '1.0',
        description: 'd',
        entryPoint: 'main.py',
        platform: 'docker',
        platformConfig: { container: 'a/b:1', privateImage: true },
        deviceRequirements: { minCpu: 2, minMemory: 8, gpu: ['NVIDIA A100'] }
      }
    ],
    ['numbers as text', { ...canonical, device_requirements: { min_cpu: '2', min_memory: '8', gpu: 'NVIDIA A100' } }],
    [
      'an id, an image, and an app/ entrypoint',
      {
        id: 'flux',
        version: '1.0',
        description: 'd',
        entrypoint: 'app/main.py',
        platform: 'Docker',
        platform_config: { image: 'a/b:1', private_image: true },
        device_requirements: canonical.device_requirements
      }
    ],
    [
      'requirements at the top level',
      {
        name: 'flux',
        version: '1.0',
        description: 'd',
        entrypoint: './main.py',
        container: 'a/b:1',
        privateImage: true,
        min_cpu: 2,
        minMemory: '8',
        gpu: ['NVIDIA A100']
      }
    ],
    [
      'a number as the version',
      '{"name": "flux", "version": 1.0, "description": "d", "entrypoint": "main.py", "platform": ' +
        '"docker", "platform_config": {"container": "a/b:1", "private_image": ' +
        'true}, "device_requirements": {"min_cpu": 2, "min_memory": 8, "gpu": ["NVIDIA A100"]}}'
    ],
    ['nulls for omitted fields', { ...canonical, determinism: null, type: null }],
    ['no entrypoint', { ...canonical, entrypoint: undefined }],
    ['a byte order mark', '\uFEFF' + JSON.stringify(canonical)]
  ])('%s', async (_, manifest) => {
    expect(await manifestOf(manifest)).toEqual(canonical)
  })

  it.each([
    ['{"version": 1}', '1.0'],
    ['{"version": 1.10}', '1.10'],
    ['{"Version":0.1}', '0.1'],
    ['{"version": "2"}', undefined]
  ])('version of %s is %s', async (text, version) => {
    const manifest = manifestOf(text.replace('{', '{"name": "demo", "platform": "python-wasm", '))
    if (version === undefined)
      await expect(manifest).rejects.toMatchObject({
        code: 'NS_E_MANIFEST_INVALID',
        message: expect.stringContaining('version')
      })
    else expect((await manifest).version).toBe(version)
  })

  it('accepts engine types and their aliases', async () => {
    expect((await manifestOf({ ...PLAIN, type: 'Partitioner' })).type).toBe('partitioner')
    expect((await manifestOf({ ...PLAIN, type: 'assembling_engine' })).type).toBe('assembler')
  })

  it('infers the wasm platform from the entrypoint', async () => {
    const manifest = await manifestOf({ name: 'demo', version: '1.0' }, { 'app/main.wasm': '' })
    expect(manifest).toMatchObject({ platform: 'wasm', entrypoint: 'main.wasm' })
  })

  it.each([
    ['Fuzzy', { comparator: 'app/like.py' }, { determinism: 'fuzzy', comparator: 'like.py' }],
    ['self_checked', { checker: './like.py' }, { determinism: 'self-checked', checker: 'like.py' }],
    ['class', {}, { determinism: 'class' }],
    ['none', {}, { determinism: 'none' }]
  ])('takes the determinism %s', async (determinism, more, expected) => {
    expect(
      await manifestOf({ ...PLAIN, determinism, ...more }, { 'app/main.py': '', 'app/like.py': '' })
    ).toMatchObject(expected)
  })

  it('keeps keys it does not know', async () => {
    expect(await manifestOf({ ...PLAIN, author: 'me' })).toMatchObject({ author: 'me' })
  })

  it('prevents prototype pollution', async () => {
    await manifestOf(
      '{"name": "demo", "version": "1.0", "platform": "python-wasm", "__proto__": ' +
        '{"polluted": true}, "platform_config": {"__proto__": {"polluted": true}}}'
    )
    expect(({} as Record<string, unknown>)['polluted']).toBeUndefined()
  })
})

describe('invalid manifests', () => {
  it.each<[string, object | string, string[]]>([
    ['invalid JSON', '{"name": ', ['manifest.json', 'not a JSON object']],
    ['a non-object', '[1]', ['not an object']],
    ['no name', { ...PLAIN, name: undefined }, ['name']],
    [
      'an unknown determinism',
      { ...PLAIN, determinism: 'mostly' },
      ['determinism', '"bitwise", "class", "fuzzy", "self-checked" or "none"', 'got "mostly"']
    ],
    ['a misspelt rule', { ...PLAIN, determinism: 'fuzzy', compare: { '*': { tol: 1 } } }, ['compare', 'tol']],
    ['self-checked without a checker', { ...PLAIN, determinism: 'self-checked' }, ['self-checked', 'checker']],
    [
      'a missing comparator',
      { ...PLAIN, determinism: 'fuzzy', comparator: 'like.py' },
      ['like.py', 'not among its files']
    ],
    ['a bad name', { ...PLAIN, name: 'a b' }, ['name', 'a b']],
    ['a bad version', { ...PLAIN, version: '0.4.rev0' }, ['version', '0.4.rev0']],
    ['a bad type', { ...PLAIN, type: 'widget' }, ['type', '"app"', '"partitioner"', '"assembler"', 'widget']],
    ['a bad platform', { ...PLAIN, platform: 'vm' }, ['platform', '"docker"', '"python-wasm"', 'vm']],
    ['no platform to guess', { name: 'demo', version: '1.0' }, ['platform', 'missing']],
    ['a missing entrypoint', { ...PLAIN, entrypoint: 'run.py' }, ['entrypoint', 'run.py', 'main.py']],
    ['path traversal in the entrypoint', { ...PLAIN, entrypoint: '../x.py' }, ['entrypoint', '../x.py']],
    ['negative cores', { ...PLAIN, device_requirements: { min_cpu: -1 } }, ['device_requirements.min_cpu', '-1']],
    ['cores as a word', { ...PLAIN, device_requirements: { min_cpu: 'two' } }, ['device_requirements.min_cpu', 'two']],
    ['non-object requirements', { ...PLAIN, device_requirements: 4 }, ['device_requirements', '4']],
    ['one key in two spellings', { ...PLAIN, Name: 'other' }, ['"name"', '"Name"', 'twice']],
    ['several errors at once', { ...PLAIN, name: '', version: 'x' }, ['name', 'version']]
  ])('%s', async (_, manifest, words) => {
    const error = await manifestOf(manifest).catch((error: unknown) => error)
    expect(error).toMatchObject({ code: 'NS_E_MANIFEST_INVALID', remedy: expect.any(String) })
    for (const word of words) expect((error as Error).message).toContain(word)
  })

  it('reports a missing manifest', async () => {
    await expect(readBlock(await folder({ 'app/main.py': '' }))).rejects.toMatchObject({
      code: 'NS_E_MANIFEST_MISSING'
    })
    await expect(readBlock('/no/such/folder')).rejects.toMatchObject({ code: 'NS_E_MANIFEST_MISSING' })
  })

  it('does not choose between two main scripts', async () => {
    const manifest = manifestOf({ ...PLAIN, entrypoint: undefined }, { 'app/main.py': '', 'app/main.sh': '' })
    await expect(manifest).rejects.toMatchObject({
      code: 'NS_E_MANIFEST_INVALID',
      message: expect.stringContaining('main.py and main.sh')
    })
  })
})

describe('the files of a block', () => {
  it('are hashed, sorted and readable, excluding tool artifacts', async () => {
    const dir = await folder({
      'manifest.json': PLAIN,
      'app/main.py': 'print(1)',
      'app/lib/a.py': 'A',
      'app/node_modules/m.js': 'M',
      'app/.git/config': 'x',
      'app/lib/__pycache__/a.pyc': 'x',
      'app/.DS_Store': 'x',
      'README.md': 'not part of it'
    })
    const { block, open } = await readBlock(dir)
    expect(block.files.map(({ path }) => path)).toEqual(['lib/a.py', 'main.py', 'node_modules/m.js'])
    for (const file of block.files) {
      const text = await textOf(open(file))
      expect(file).toEqual({
        path: file.path,
        size: text.length,
        sha256: createHash('sha256').update(text).digest('hex')
      })
    }
  })

  it('determine the hash with manifest and schema, regardless of key spelling', async () => {
    const hash = async (files: Record<string, string | object>): Promise<string> =>
      (await readBlock(await folder({ 'manifest.json': PLAIN, 'app/main.py': 'print(1)', ...files }))).block.hash
    const base = await hash({})
    expect(
      await hash({
        'manifest.json': {
          Version: 1,
          Entrypoint: 'app/main.py',
          platformConfig: PLAIN.platform_config,
          name: 'demo',
          platform: 'docker'
        }
      })
    ).toBe(base)
    expect(await hash({ 'README.md': 'x' })).toBe(base)
    const others = await Promise.all([
      hash({ 'app/main.py': 'print(2)' }),
      hash({ 'app/b': '' }),
      hash({ 'schema.json': {} }),
      hash({ 'manifest.json': { ...PLAIN, version: '1.1' } })
    ])
    expect(new Set([base, ...others]).size).toBe(5)
  })

  it('may be symlinks only within the directory', async () => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': 'x', secret: 's' })
    await symlink('main.py', join(dir, 'app/copy.py'))
    expect((await readBlock(dir)).block.files.map(({ path }) => path)).toEqual(['copy.py', 'main.py'])
    await symlink('../secret', join(dir, 'app/leak'))
    await expect(readBlock(dir)).rejects.toMatchObject({
      code: 'NS_E_BLOCK_INVALID',
      message: expect.stringContaining('leak')
    })
  })

  it.each(['template.json', 'requirements.txt', 'image.json'])('reject a %s symlinked from outside', async name => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': '' })
    await symlink(join(await folder({ 'keys.json': {} }), 'keys.json'), join(dir, name))
    await expect(readBlock(dir)).rejects.toThrow('leaves its directory')
  })

  it('reject a symlink into .git', async () => {
    const dir = await folder({ 'manifest.json': PLAIN, '.git/main.py': '' })
    await symlink('.git', join(dir, 'app'))
    await expect(readBlock(dir)).rejects.toThrow('a symlink into .git')
  })

  it('reject an app directory or schema symlinked from outside', async () => {
    const home = await folder({ 'main.py': 'mine', 'keys.json': { key: 'secret' } })
    const apps = [await folder({ 'manifest.json': PLAIN }), await folder({ 'manifest.json': PLAIN, 'app/main.py': '' })]
    await symlink(home, join(apps[0] ?? '', 'app'))
    await symlink(join(home, 'keys.json'), join(apps[1] ?? '', 'schema.json'))
    for (const dir of apps)
      await expect(readBlock(dir)).rejects.toMatchObject({
        code: 'NS_E_BLOCK_INVALID',
        message: expect.stringContaining('leaves its directory')
      })
  })

  it.each([
    ['a dangling symlink', 'absent'],
    ['a symlink to the root directory', '/'],
    ['a symlink loop', '.']
  ])('are not %s', async (_, target) => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': 'x' })
    await symlink(target, join(dir, 'app/link'))
    await expect(readBlock(dir)).rejects.toMatchObject({ code: 'NS_E_BLOCK_INVALID' })
  })

  it('may have decomposed (NFD) names', async () => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': 'x', 'app/e\u0301/e\u0301.txt': 'coffee' })
    const { block, open } = await readBlock(dir)
    const accented = block.files.find(({ path }) => path === '\u00e9/\u00e9.txt')
    expect(accented?.size).toBe(6)
    expect(await textOf(open(accented!))).toBe('coffee')
  })

  it.skipIf(process.platform === 'win32').each(['app/pipe', 'requirements.txt'])('are not pipes: %s', async path => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': 'x' })
    execFileSync('mkfifo', [join(dir, path)])
    await expect(readBlock(dir)).rejects.toMatchObject({
      code: 'NS_E_BLOCK_INVALID',
      message: expect.stringContaining('pipe')
    })
  })
})

describe('readBlock', () => {
  it('resolves a path with a symlink and ".." to a single directory', async () => {
    const home = await folder({ 'block/keys/main.py': '', 'other/x': '' })
    const theirs = await folder({ 'block/manifest.json': PLAIN })
    await symlink(join(home, 'other'), join(theirs, 'link'))
    await symlink(join(home, 'block/keys'), join(theirs, 'block/app'))
    await expect(readBlock(`${theirs}/link/../block`)).rejects.toThrow(/leaves its directory/)
    // Trust is keyed on this path.
    const plain = await folder({ 'manifest.json': PLAIN, 'app/main.py': '' })
    expect((await readBlock(`${plain}/link/..`)).dir).toBe(plain)
    const manifest = { name: 'xy', version: '1.0', platform: 'python-wasm' }
    const packages = await folder({ 'manifest.json': manifest, 'app/main.py': '', 'requirements.txt': 'six' })
    const refuse = (dir: string): Promise<void> => Promise.reject(new Error(`${dir} is asked about`))
    const reading = readBlockWithPackages(`${packages}/link/..`, undefined, () => undefined, refuse)
    await expect(reading).rejects.toThrow(`${packages} is asked about`)
  })

  it('handles a requirements.txt of a million empty lines quickly', async () => {
    const manifest = { name: 'xy', version: '1.0', platform: 'python-wasm' }
    const dir = await folder({ 'manifest.json': manifest, 'app/main.py': '', 'requirements.txt': '\n'.repeat(1e6) })
    const refuse = (): Promise<void> => Promise.reject(new Error('there is nothing to fetch'))
    expect((await readBlockWithPackages(dir, undefined, () => undefined, refuse)).dir).toBe(dir)
  })

  it('reads the schema and template', async () => {
    const { block, template } = await readBlock(
      await folder({
        'manifest.json': PLAIN,
        'app/main.py': '',
        'schema.json': { type: 'object' },
        'template.json': { id: 't', app: 'demo' }
      })
    )
    expect(block.paramsSchema).toEqual({ type: 'object' })
    expect(template).toMatchObject({ id: 't', app: 'demo', partitioner: 'passthrough' })
  })

  it('rejects an invalid schema or template', async () => {
    const files = { 'manifest.json': PLAIN, 'app/main.py': '' }
    await expect(readBlock(await folder({ ...files, 'schema.json': { type: 'thing' } }))).rejects.toMatchObject({
      code: 'NS_E_BLOCK_INVALID'
    })
    await expect(readBlock(await folder({ ...files, 'schema.json': '{' }))).rejects.toMatchObject({
      code: 'NS_E_BLOCK_INVALID'
    })
    await expect(readBlock(await folder({ ...files, 'template.json': {} }))).rejects.toMatchObject({
      code: 'NS_E_TEMPLATE_INVALID'
    })
  })

  it('rejects a block of the wrong kind', async () => {
    const dir = await folder({ 'manifest.json': PLAIN, 'app/main.py': '' })
    await expect(readBlock(dir, 'assembler')).rejects.toMatchObject({
      code: 'NS_E_BLOCK_INVALID',
      message: expect.stringContaining('assembler')
    })
  })
})
