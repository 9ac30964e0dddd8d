import { execFileSync } from 'node:child_process'
import { linkSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { describe, expect, it } from 'vitest'
import { EngineImageStore } from '../../src/runtime/containers/engine-image-store.ts'
import type { ContainerEngine } from '../../src/runtime/containers/engine.ts'
import { TaskImages } from '../../src/runtime/containers/task-images.ts'
import { DEFAULT_IMAGE_RULES } from '../../src/model/owner-rules.ts'
import { type Entry, makeImage, tar } from '../containers/support/image.ts'
import { scratch } from './support/tasks.ts'

const BLOCK = 512
const link = (name: string, linkname = 'x'): Entry => ({ name, type: 'symlink', linkname })
const hardLink = (name: string, linkname: string): Entry => ({ name, type: 'link', linkname })
const folder = (name: string): Entry => ({ name: `${name}/`, type: 'directory' })
const file = (name: string, content = ''): Entry => ({ name, content })
const many = (entry: (i: number) => Entry, length = 40): Entry[] => Array.from({ length }, (_, i) => entry(i))
const below = (path: string): Entry[] => many(i => file(`${path}/${i}/file`))
const attributes = (length: number): Record<string, string> =>
  Object.fromEntries(Array.from({ length }, (_, i) => [`SCHILY.xattr.user.${i}`, 'x']))

/** A header of this kind, with its text. */
async function header(kind: string, text: string, name = 'header'): Promise<Buffer> {
  const bytes = (await tar([file(name, text)])).subarray(0, -2 * BLOCK)
  bytes.fill(' ', 148, 156).write(kind, 156)
  const sum = bytes.subarray(0, BLOCK).reduce((sum, byte) => sum + byte, 0)
  bytes.write(`${sum.toString(8).padStart(6, '0')}\0`, 148)
  return bytes
}

/** Resolves when an engine has got all of the image. */
async function give(...layers: readonly (Buffer | readonly Entry[])[]): Promise<void> {
  const tars = await Promise.all(layers.map(async layer => (Buffer.isBuffer(layer) ? layer : await tar(layer))))
  const { image, imagePart } = makeImage(tars)
  let isLoaded = false
  const api = {
    listImages: () => Promise.resolve([]),
    getImage: () => ({ inspect: () => (isLoaded ? { Id: 'id' } : Promise.reject(NOT_FOUND)) }),
    loadImage: async (archive: Readable) => {
      isLoaded = (await buffer(archive)).length > 0
      return Readable.from([])
    }
  }
  const dir = scratch()
  const store = new EngineImageStore({ api, info: { name: 'docker', dataDir: dir } } as unknown as ContainerEngine)
  const images = await TaskImages.open({ store, rules: DEFAULT_IMAGE_RULES, names: undefined, dir, log: () => {} })
  await images.acquire(image, imagePart, new AbortController().signal).finally(() => images.close())
}

const NOT_FOUND = Object.assign(new Error('no such image'), { statusCode: 404 })
const LONG = `${'n'.repeat(200)}/`.repeat(4)

// Nothing stops an engine that unpacks, and each of these files can take it a second.
describe('an engine gets no image', () => {
  it.each<[string, ...Entry[][]]>([
    ['of the same layer', [link('l'), ...below('l')]],
    ['and deep folders', [link('l'), ...many(i => file(`l/${'a/'.repeat(200)}${i}/file`), 2)]],
    ['of a lower layer', [link('l')], below('l')],
    ['that a folder hides', [link('l')], [folder('l'), ...below('l')]],
    ['that has replaced a folder', [file('l/file'), link('l'), ...many(i => file(`l/${i}`))]],
    ['that comes after them', [...many(i => folder(`a/l/${i}`)), link('a/l')]],
    ['whose folder an engine skips', [link('/.wh..wh.a/l'), folder('.wh..wh.a/l'), ...below('/.wh..wh.a/l')]],
    ['under another spelling', [link('./a//l/'), ...below('/../a/b/../l')]],
    ['with a long name', [link(`${LONG}l`), ...below(`${LONG}l`)]],
    ['with a second name', [link('l'), hardLink('h', 'l'), ...below('h')]],
    ['with a second name by a detour', [link('l'), hardLink('h', 'l/other'), ...below('h')]],
    ['that was made behind another', [link('l', '.'), link('l/m'), ...below('m')]],
    ['whose folder was there, and is gone', [link('a/l')], [folder('a/l'), file('a'), ...many(i => file(`a/l/${i}`))]],
    ['that hard links name as a folder', [link('l'), ...many(i => hardLink(`${i}`, i % 2 === 0 ? 'l/' : 'l/.'))]],
    ['and many attributes', [link('l'), { ...file('l/file'), pax: attributes(300) }]],
    ['at the start of many', many(i => link(`${i}`, `${i + 1}`)), [file('0/file')]],
    ['that is long', [link('l', 'a/'.repeat(20))], [file('l/file')]],
    ['that has led elsewhere', [link('l', 'l')], [link('l')], [file('l/file')]],
    ['that leads on through another', [link('l', 'm/../x'), link('m', 'm')], [file('l/file')]],
    ['that later leads on', [link('l'), folder('l/a'), link('x/a')]],
    ['as the aim of hard links', [link('l'), ...many(i => hardLink(`${i}`, 'l/../file'))]]
  ])('with files behind a link %s', async (_, ...layers) => {
    await expect(give(...layers)).rejects.toThrow(/behind links/)
  })

  it('with a link in the place of folders that only the end of their names makes such', async () => {
    const layer = Buffer.concat([await header('\0', '', 'l/a/'), await tar([link('l')])])
    await expect(give(layer)).rejects.toThrow(/behind links/)
  })

  // to tidy one of a megabyte takes this process minutes
  it.each(['0', '\0'])('with a name that is short only once it is tidy, of the kind %j', async kind => {
    const name = `${'a'.repeat(5000)}/../file`
    for (const long of [await header('L', name), await header('x', `5019 path=${name}\n`)])
      await expect(give(Buffer.concat([long, await header(kind, '')]))).rejects.toThrow(/no file can have/)
  })

  it('with a link that is long to follow', async () => {
    await expect(give([link('l', 'x/../'.repeat(60))])).rejects.toThrow(/link with too many/)
    await expect(give([link('l', 'x'.repeat(5000))])).rejects.toThrow(/no file can have/)
  })

  it('whose links have their names in other headers', async () => {
    const rest = await tar([link('other'), ...below('l')])
    for (const headers of [
      [header('L', 'l\0ignored')],
      [header('x', '10 path=a\n10 path=l\n')],
      [header('L', 'l'), header('x', '10 path=a\n')],
      [header('L', 'l'), header('L', '')],
      [header('x', '+11 path=l\n')],
      [header('L', 'a'), header('g', '', 'l/a')],
      [header('5', 'odd')],
      [header('L', 'folder/'), header('\0', 'odd')]
    ])
      await expect(give(Buffer.concat([...(await Promise.all(headers)), rest]))).rejects.toThrow(/links|headers/)
  })

  it('with global headers behind a link, for which it makes folders too', async () => {
    const named = await Promise.all(below('l').map(async ({ name }) => await header('g', '', name)))
    const end = await tar([file('end')])
    await expect(give([link('l')], Buffer.concat([...named, end]))).rejects.toThrow(/behind links/)
    const renamed = await header('g', '14 path=l/a/b\n')
    for (const rest of [end, await tar([])])
      await expect(give([link('l')], Buffer.concat([renamed, rest]))).rejects.toThrow(/headers/)
  })

  it('that empties a folder again and again, or behind a link', async () => {
    await expect(give(many(i => file(`${'../'.repeat(i)}d/.wh..wh..opq`)))).rejects.toThrow(/again and again/)
    await expect(give([link('l')], [file('l/.wh..wh..opq')])).rejects.toThrow(/behind links/)
  })

  it('with many folders that come with no header, for which it looks into each layer below', async () => {
    const lower = many(i => file(`${i}`)).map(entry => [entry])
    await expect(give(...lower, [file(`${'a/'.repeat(800)}file`)])).rejects.toThrow(/deep folders/)
    const path = 'a/'.repeat(40)
    const again = many(() => file('a'), 400).flatMap(gone => [gone, folder('a'), file(`${path}file`)])
    await expect(give(...lower, again)).rejects.toThrow(/deep folders/)
  })

  it('with many files in deep folders', async () => {
    await expect(give(many(i => file(`${'a/'.repeat(1000)}${i}/file`), 1200))).rejects.toThrow(/deep folders/)
  })

  it.each(['uid', 'gid'])('with a %s for each file, which Podman would read again for every container', async key => {
    const layer = many(i => ({ ...file(`${i}`), pax: { [key]: `${i}` } }), 3000)
    await give(layer)
    await expect(give(layer, layer)).rejects.toThrow(/too many owners/)
  })

  it('with a path that is too long below its own folder, as Docker keeps a copy at which it fails', async () => {
    await expect(give([file(`${LONG.repeat(5)}file`)])).rejects.toThrow(/path of more than/)
    await expect(give([folder(`${'ä'.repeat(100)}/`.repeat(15))])).rejects.toThrow(/path of more than/)
  })

  it.each(['trusted.overlay.redirect', 'trusted.overlay.metacopy', 'user.overlay.redirect', 'user.overlay.new'])(
    'with the attribute %s, as Docker keeps a layer of each container that it fails to make',
    async name => {
      const entry = { ...folder('etc'), pax: { [`SCHILY.xattr.${name}`]: 'a/b' } }
      await expect(give([file('below')], [entry])).rejects.toThrow(/attribute of overlays/)
    }
  )

  it.each(['system.posix_acl_default', 'trusted.SGI_ACL_DEFAULT', 'user.note'])(
    'with a long %s of a folder, which files in it or higher layers can get copies of',
    async name => {
      const entry = { ...folder('a'), pax: { [`SCHILY.xattr.${name}`]: 'x'.repeat(200) } }
      await expect(give([entry])).rejects.toThrow(/attributes of folders/)
    }
  )

  it('with a folder that gets another attribute each time it is named', async () => {
    const again = many(i => ({ ...folder('a'), pax: { [`SCHILY.xattr.user.${i}`]: 'x' } }))
    await expect(give(...again.map(entry => [entry]))).rejects.toThrow(/attributes of folders/)
  })

  it.each<[string, Entry[]]>([
    ['by its name', [hardLink('h', 'a/file')]],
    ['in a folder with the name of a mark', [hardLink('.wh.b/h', 'a/file')]],
    ['with the name of the link itself', [hardLink('a/file', 'a/file')]],
    ['by a link that containerd follows', [link('l', 'a/file'), hardLink('h', 'l/')]],
    ['by such a link and a dot', [link('l', 'a/file'), hardLink('h', 'l/.')]],
    ['behind a link where a file of its own was', [file('l/file'), link('l', 'a'), hardLink('h', 'l/file')]]
  ])('with a hard link to a file of a lower layer, which a rootless Docker copies for each: %s', async (_, layer) => {
    await expect(give([file('below')], [file('a/file')], layer)).rejects.toThrow(/hard link to a file of another/)
  })

  it.each([
    ['g', 'file'],
    ['0', '.wh..wh.a/file']
  ])('with such a link after an entry of the kind %s and the name %s, which it skips', async (kind, name) => {
    const layer = Buffer.concat([await header(kind, '', name), await tar([hardLink('h', name)])])
    await expect(give([file(`/${name}`)], layer)).rejects.toThrow(/hard link to a file of another/)
  })
})

describe('an engine gets an image', () => {
  it('with a few files behind a link, a folder in the place of another, and many that are emptied', async () => {
    const emptied = many(i => file(`etc/${i}/.wh..wh..opq`))
    await give(
      [link('lib', 'usr/lib'), link('cuda'), ...below('usr/lib'), ...emptied],
      [file('lib/one'), file('lib/two'), folder('cuda'), ...many(i => file(`cuda/${i}`)), ...emptied]
    )
  })

  it('with a few files behind the links of usual systems', async () => {
    const links = [link('var/run', '../run/'), link('sbin', 'usr/sbin'), link('usr/sbin', './bin')]
    await give(links, links, [folder('/var/run/ko'), file('/var/run/ko/page'), file('sbin/tool')])
  })

  it('with a whole tree in the place of a link, in any order and with hard links', async () => {
    const tree = [folder('l'), folder('l.old'), folder('l/a'), file('l/a.txt'), ...many(i => file(`l/a/${i}`))]
    await give([link('l')], [...tree, link('l/a/so'), ...many(i => hardLink(`same${i}`, `l/a/${i}`))])
  })

  it('with hard links to files of their own layer, also where a lower one has the same', async () => {
    const layer = [file('./bin/perl'), hardLink('bin/perl5', '/bin/perl'), hardLink('bin/p', 'bin/perl5')]
    await give(layer, layer, [link('l'), hardLink('h', 'l')])
  })

  it('whose marks for removed files are hard links to each other, as Docker packed them on AUFS', async () => {
    const marks = [file('a/.wh.0'), hardLink('a/.wh.1', 'a/.wh.0'), hardLink('b/.wh..wh..opq', 'a/.wh.0')]
    await give([file('a/0'), file('a/1'), file('b/2')], marks)
  })

  it('with many layers, and thousands of files in any order whose folders come with no header', async () => {
    const lower = many(i => file(`${i}`)).map(entry => [entry])
    await give(
      ...lower,
      many(i => file(`${i % 500}/${'a/'.repeat(10)}${i}`), 10_000)
    )
  })

  it('with the attributes that overlays leave where images are built', async () => {
    const names = ['trusted.overlay.opaque', 'user.overlay.impure', 'user.overlay.origin', 'security.capability']
    await give(names.map(name => ({ ...folder(name), pax: { [`SCHILY.xattr.${name}`]: 'y' } })))
  })

  it('with the rights of a journal, the notes of a Mac on folders, and the signatures of files', async () => {
    const rights = { 'SCHILY.xattr.system.posix_acl_default': 'x'.repeat(60) }
    const notes = { 'SCHILY.xattr.com.apple.metadata:kMDItemWhereFroms': 'x'.repeat(500) }
    await give([
      ...many(i => ({ ...folder(`${LONG}${i}`), pax: { ...rights, ...notes } })),
      { ...file('program'), pax: { 'SCHILY.xattr.security.ima': 'x'.repeat(521), ...attributes(40) } }
    ])
  })

  it('whose files have no letter for their kind', async () => {
    await give(Buffer.concat([await header('\0', 'text', 'file'), await tar([file('end')])]))
  })

  it.skipIf(process.platform !== 'linux').each(['gnu', 'oldgnu', 'posix'])(
    'that tar has packed as %s',
    async format => {
      const root = scratch()
      for (let i = 0; i < 40; i++) {
        const dir = join(root, LONG, `ä${i}`)
        mkdirSync(dir, { recursive: true })
        writeFileSync(join(dir, 'file'), 'text')
        linkSync(join(dir, 'file'), join(dir, 'same'))
        symlinkSync(dir, join(dir, 'link'))
      }
      const global = format === 'posix' ? ['--pax-option=comment=text'] : []
      await give(execFileSync('tar', [`--format=${format}`, ...global, '-C', root, '-c', '.']))
    }
  )
})
