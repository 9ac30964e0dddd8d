/** Commands that print a file in a form that the comparator reads. Each is tested with the real tool. */
export interface ThroughCommands {
  readonly title: string
  /** alternatives, by the tool that the app's image must have */
  readonly commands: Readonly<Record<string, string>>
}

export const THROUGH_COMMANDS = {
  hdf5: { title: 'HDF5', commands: { h5dump: 'h5dump -y -w 1 -m %.17e {}' } },
  netcdf: { title: 'NetCDF', commands: { ncdump: 'ncdump -l 100000 -p 9,17 {}' } },
  comments: { title: 'text with dated comments', commands: { grep: "grep -v '^#' {}" } }
} as const satisfies Readonly<Record<string, ThroughCommands>>

export type ThroughFormat = keyof typeof THROUGH_COMMANDS

/** The image's tools are unknown, so the command tries each alternative in turn. */
export function throughCommandOf(format: string): string | undefined {
  if (!Object.hasOwn(THROUGH_COMMANDS, format)) return undefined
  return Object.values(THROUGH_COMMANDS[format as ThroughFormat].commands).join(' || ')
}
