// Builds the manual into site/dist, and fails if a link or an anchor leads nowhere.
import { execFileSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { cp, mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'
import { build } from 'vitepress'
import { LISTED, sitePathOf } from './contents.mjs'

const site = fileURLToPath(new URL('.', import.meta.url))
const [root, pages, dist] = [join(site, '..'), join(site, 'pages'), join(site, 'dist')]
const base = process.env.SITE_BASE ?? '/'
const problems = []

const patterns = ['*.md', ':!scripts', ':!test']
const sources = execFileSync('git', ['ls-files', '-co', '--exclude-standard', ...patterns], {
  cwd: root,
  encoding: 'utf8'
})
  .trim()
  .split('\n')
for (const path of sources)
  if (path.startsWith('docs/') && !LISTED.includes(path)) problems.push(`${path} is missing from site/contents.mjs`)

await rm(pages, { recursive: true, force: true })
await cp(join(root, 'docs/pictures'), join(pages, 'docs/pictures'), { recursive: true })
await cp(join(root, 'src/dashboard/icon.svg'), join(pages, 'public/icon.svg'))
for (const path of sources) await copyPage(path)
await build(site)
await checkLinks()
for (const problem of problems) console.error(problem)
if (problems.length > 0) process.exit(1)
console.log(`${sources.length} pages are in ${relative(process.cwd(), dist)}`)

async function copyPage(path) {
  const text = (await readFile(join(root, path), 'utf8'))
    .replaceAll(/^<!--.*-->$/gm, '')
    // Vite takes a bare path for a package.
    .replaceAll(/(!\[[^\]]*\]\()(?=\w)/g, '$1./')
    .replaceAll(/(?<!!)\[([^\]]+)\]\((?![a-z]+:|#)([^)#\s]+)(#[^)]*)?\)/g, (...found) => relink(path, ...found))
    .replaceAll(/^(\[[^\]]+\]: \S*)README\.md/gm, '$1index.md')
  const to = join(pages, sitePathOf(path))
  await mkdir(dirname(to), { recursive: true })
  // Without v-pre, Vue would evaluate double braces.
  await writeFile(to, `::: v-pre\n${text}\n:::\n`)
}

/** The site has no copy of the source, so a link to another kind of file becomes its path. */
function relink(from, link, label, target, anchor = '') {
  const path = join(dirname(from), target).replace(/\/$/, '')
  const page = [path, `${path}/README.md`].find(candidate => sources.includes(candidate))
  if (page !== undefined) return `[${label}](/${sitePathOf(page)}${anchor})`
  if (!existsSync(join(root, path))) problems.push(`${from}: ${link} leads nowhere`)
  return label.includes(path) ? label : `${label} (\`${path}\`)`
}

async function checkLinks() {
  const html = new Map()
  for (const name of await readdir(dist, { recursive: true }))
    if (name.endsWith('.html')) html.set(name, await readFile(join(dist, name), 'utf8'))
  for (const [name, text] of html)
    for (const [, link] of text.matchAll(/<(?:a|img)\s[^>]*?(?:href|src)="([^"]+)"/g)) {
      const { host, pathname, hash } = new URL(link, `http://site${base}${name}`)
      if (host !== 'site') continue
      const target = decodeURIComponent(pathname.replace(/\/$/, '/index.html').slice(base.length))
      const hasAnchor = hash === '' || html.get(target)?.includes(` id="${decodeURIComponent(hash.slice(1))}"`)
      if (!existsSync(join(dist, target)) || !hasAnchor) problems.push(`${name}: ${link} leads nowhere`)
    }
}
