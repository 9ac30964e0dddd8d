// The default name of a job is a stored format, not a message: clients of all releases write it, and the public page
// must recognize it, because an input's name may be confidential.

const SEPARATOR = ' on '

export function defaultJobName(program: string, input: string): string {
  return `${program}${SEPARATOR}${input}`
}

/** The program, if this is a default name. */
export function programInJobName(name: string): string {
  return name.split(SEPARATOR)[0] ?? ''
}
