import type { ThroughFormat } from '../../model/through-commands.ts'

/** Formats that the comparator has no reader for, by their first bytes. */
const MAGIC: readonly (readonly [ThroughFormat, RegExp])[] = [
  ['netcdf', /^CDF[\x01\x02\x05]|^\x89HDF\r\n.*_NCProperties/s],
  ['hdf5', /^(\x89HDF\r\n|MATLAB 7\.3)/],
  ['fits', /^SIMPLE {2}= {20}T/],
  ['rds', /^X\n\0\0\0[\x02\x03]/],
  ['matlab', /^MATLAB 5\.0/],
  ['nifti', /^.{344}n\+1\0/s],
  ['tiff', /^(II[*+]\0|MM\0[*+])/],
  ['sqlite', /^SQLite format 3\0/],
  ['pdf', /^%PDF-/],
  ['xz', /^\xfd7zXZ\0/],
  ['zstd', /^\x28\xb5\x2f\xfd/],
  ['bzip2', /^BZh\d1AY&SY/]
]

/** @param head the first bytes of a file, as Latin-1 */
export function throughFormatOf(name: string, head: string): ThroughFormat | undefined {
  const [format] = MAGIC.find(([, magic]) => magic.test(head)) ?? []
  if (format === 'hdf5' && /\.nc4?$/i.test(name)) return 'netcdf'
  return (format === 'xz' || format === 'bzip2') && /\.rds$/i.test(name) ? 'rds' : format
}

/** The format of a gzip file, by that of its content. */
export const GZIPPED_FORMATS: Readonly<Record<string, ThroughFormat | undefined>> = {
  rds: 'rds',
  nifti: 'nifti',
  fits: 'fits',
  vcf: 'vcf.gz'
}
