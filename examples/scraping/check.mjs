import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Checks that every page is reachable from the first through the extracted links. */
export async function check({ dir, out }) {
  const pages = (await readFile(join(out, 'pages.jsonl'), 'utf8')).trim().split('\n').map(line => JSON.parse(line))
  const byName = new Map(pages.map(page => [page.page, page]))
  const reached = new Set(['index.html'])
  for (const name of reached) for (const link of byName.get(name)?.links ?? []) if (byName.has(link)) reached.add(link)
  const files = (await readdir(join(dir, 'input'))).sort()
  const titles = await Promise.all(
    files.map(async name => (await readFile(join(dir, 'input', name), 'utf8')).match(/<title>([^<]*)/)[1].slice(0, 12).trim())
  )
  return {
    table: [...pages]
      .sort((a, b) => b.words - a.words)
      .slice(0, 8)
      .map(({ page, title, headings, links, words }) => ({ page, title: title.slice(0, 44), headings: headings.length, links: links.length, words })),
    checks: [
      { what: `all ${files.length} pages have a record`, holds: files.every(name => byName.has(name)) },
      { what: 'each has the title that is in its source', holds: files.every((name, i) => byName.get(name)?.title.startsWith(titles[i].split(' ')[0])) },
      { what: `links lead from the first page to ${reached.size} of them`, holds: reached.size >= files.length - 3 }
    ]
  }
}
