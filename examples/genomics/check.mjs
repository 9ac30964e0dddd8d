import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

/** Looks up each called variant in the raw reads. */
export async function check({ dir, out }) {
  const [, length, reads] = (await readFile(join(out, 'coverage.tsv'), 'utf8')).split('\n')[1].split('\t').slice(1)
  const variants = (await readFile(join(out, 'variants.vcf'), 'utf8'))
    .split('\n')
    .filter(line => line !== '' && !line.startsWith('#'))
    .map(line => line.split('\t'))
  const genome = (await readFile(join(dir, 'expected/genome.fa'), 'utf8')).split('\n').slice(1).join('')
  const sequences = (await readFile(join(dir, 'input/reads.fq'), 'utf8')).split('\n').filter((_, i) => i % 4 === 1)
  const text = sequences.join(' ')
  const backwards = sequences.map(reversed).join(' ')
  // The bases around a variant, as they must appear in the reads.
  const seen = variants.filter(([, position, , was, is]) => {
    const at = Number(position) - 1
    const around = genome.slice(at - 8, at) + is.split(',')[0] + genome.slice(at + was.length, at + was.length + 8)
    return text.includes(around) || backwards.includes(around)
  })
  const total = sequences.length
  return {
    table: variants.slice(0, 8).map(([, position, , was, is, quality]) => ({ position, was, is, quality: Math.round(Number(quality)) })),
    text: `${variants.length} variants on ${length} letters`,
    checks: [
      { what: `${reads} of ${total} reads found their place`, holds: Number(reads) > 0.9 * total },
      { what: `${seen.length} of ${variants.length} variants can be read in the raw data`, holds: variants.length > 20 && seen.length > 0.8 * variants.length }
    ]
  }
}

function reversed(sequence) {
  const pairs = { A: 'T', T: 'A', C: 'G', G: 'C' }
  return [...sequence].reverse().map(letter => pairs[letter] ?? letter).join('')
}
