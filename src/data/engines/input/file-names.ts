import { posix } from 'node:path'

/** Files that Spark, Hadoop, Git, Office and file managers leave beside data. */
const MARKERS = [
  /^_(SUCCESS|metadata|common_metadata|(started|committed)_\w+)$/,
  /^\.(.*\.crc|DS_Store|gitkeep|keep|_.*|~lock\..*#)$/,
  /^(Thumbs\.db|desktop\.ini|~\$.*\.xlsx|.*_\$folder\$)$/
]

export const isMarker = (path: string): boolean => MARKERS.some(marker => marker.test(posix.basename(path)))

export function dataFiles<File extends { readonly path: string }>(files: readonly File[]): readonly File[] {
  return files.filter(({ path }) => !isMarker(path))
}

/** `sales.csv.gz` → `sales.csv` */
export const uncompressedName = (path: string): string => path.replace(/\.(gz|gzip|zst|zstd)$/i, '')

/** The lower-case extension of the content: `.csv` for `sales.CSV.gz`. */
export const extensionOf = (path: string): string => posix.extname(uncompressedName(path)).toLowerCase()

export type RowFormat = 'lines' | 'csv' | 'tsv' | 'jsonl' | 'parquet'

const FORMATS: Readonly<Record<string, RowFormat>> = {
  '.csv': 'csv',
  '.xlsx': 'csv',
  '.xlsm': 'csv',
  '.tsv': 'tsv',
  '.tab': 'tsv',
  '.json': 'jsonl',
  '.jsonl': 'jsonl',
  '.ndjson': 'jsonl',
  '.parquet': 'parquet'
}

export const formatOf = (path: string): RowFormat => FORMATS[extensionOf(path)] ?? 'lines'

/** The magic number, and the first byte of the page header or footer that follows it. */
export const PARQUET_START = Buffer.from('PAR1\x15')

export const delimiterOf = (path: string): string | undefined => (formatOf(path) === 'tsv' ? '\t' : undefined)
