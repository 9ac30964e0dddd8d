// Release 0.6 proposed `through` commands that left out content. They live on in manifests, scripts and receipts.
import { hash } from 'node:crypto'
import { THROUGH_COMMANDS as COMMANDS } from '../../model/through-commands.ts'

/** By the hash of the released command. */
const CORRECTIONS: ReadonlyMap<string, string> = new Map([
  ['57b6419ed0ff929f1b1ea2a7d0b3258d', COMMANDS.hdf5.commands.h5py],
  ['c6eff484e07a4cffd59183328edfb382', COMMANDS.netcdf.commands.ncdump],
  ['225fbdf174cd9d2af2f4da8171a18106', COMMANDS.netcdf.commands.netCDF4],
  ['74451c75ea95e49488ffa8ca1058af6a', COMMANDS.fits.commands.astropy],
  ['86b1c0eb58ccc17fb3383fc5165796f7', COMMANDS.rds.commands.Rscript],
  ['af394281cadb2c4b6237fcaa4b3ebcd1', COMMANDS.matlab.commands.scipy],
  ['99e0f7f1cb3ab0c91ebad60e75075495', COMMANDS.tiff.commands.tifffile],
  ['7ba83bf022bc92950634de126b5c627c', COMMANDS.xlsx.commands.openpyxl],
  ['407b022d70e1f136ce9a5138f54951c0', COMMANDS.sqlite.commands.sqlite3],
  ['124328d9ae2006baa953d7e5b7e40999', COMMANDS.sqlite.commands.python3],
  ['d132f5095cf5dd3ad2622a3cb3e9f6e6', COMMANDS['vcf.gz'].commands.gzip]
])
/** It has no limit on the lines that it drops. That was documented, so it stays as it is. */
const RELEASED_DATE_FILTER = '1db7801d1d622126afccec612c9aaedd'

const hashOf = (command: string): string => hash('sha256', command).slice(0, 32)
const alternativesOf = (command: string): readonly string[] => command.split(' || ')

/** Replaces the alternatives that release 0.6 proposed by today's. */
export function correctedCommand(command: string): string {
  return alternativesOf(command)
    .map(one => CORRECTIONS.get(hashOf(one)) ?? one)
    .join(' || ')
}

export function isReleasedDateFilter(command: string): boolean {
  return hashOf(command) === RELEASED_DATE_FILTER
}
