import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Compares the output with the publisher's plain-text edition. */
export async function check({ dir, out }) {
  const indexes = (await readdir(out)).filter(name => /^index.*\.csv$/.test(name)).sort()
  const rows = (await Promise.all(indexes.map(name => readFile(join(out, name), 'utf8'))))
    .flatMap(text => text.trim().split(/\r?\n/).slice(1))
    .map(row => row.match(/("([^"]|"")*"|[^,]*)(,|$)/g).map(field => field.replace(/,$/, '').replace(/^"|"$/g, '')))
  const book = new Set(wordsOf(await readFile(join(dir, 'expected/reference.txt'), 'utf8')))
  const share = async name => {
    const words = new Set(wordsOf(await readFile(join(out, `${name}.md`), 'utf8')))
    return [...book].filter(word => words.has(word)).length / book.size
  }
  const [pdf, epub] = [await share('reference.pdf'), await share('reference.epub')]
  return {
    table: rows.map(([document, title, headings, words]) => ({ document, title: title.slice(0, 50), headings, words })),
    files: [{ path: 'reference.epub.md', about: 'the whole book' }],
    checks: [
      { what: 'all 3 documents were read', holds: rows.length === 3 && rows.every(row => Number(row[3]) > 1000) },
      { what: `of the words in the book's plain text, ${(100 * pdf).toFixed(1)} % are in the PDF's and ${(100 * epub).toFixed(1)} % in the EPUB's`, holds: pdf > 0.9 && epub > 0.9 }
    ]
  }
}

function wordsOf(text) {
  return text.toLowerCase().match(/\p{L}{4,}/gu) ?? []
}
