import type { AcceptedDifference, Difference } from './comparison.ts'

// Apart from the schemas, so that the dashboard can import it.

export function describeDifference(difference: Difference | undefined): string {
  if (difference === undefined) return 'the content is equal, but times, compression or other metadata differ'
  const { file, place, expected, actual, psnr } = difference
  const where = [file, place].filter(part => part !== '').join(', ')
  if (expected === '' && actual === '') return where
  return `${where}: ${expected} versus ${actual}${psnr === undefined ? '' : ` (${psnr.toFixed(1)} dB)`}`
}

export function describeAccepted({ file, place, expected, actual, psnr, size }: AcceptedDifference): string {
  const measure = psnr === undefined ? `relative size ${size.toExponential(1)}` : `${psnr.toFixed(1)} dB`
  return `${file}, ${place}: ${expected} versus ${actual} (${measure})`
}
