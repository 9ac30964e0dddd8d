import { NightshiftError } from '../model/errors.ts'

/** 7e27023 took the name from the archive when none was given. That was a security hole. */
export function requireImageName(name: string | undefined): string {
  if (name !== undefined) return name
  throw new NightshiftError(
    'NS_E_USAGE',
    'the image needs a name: the one in the archive is not used, as it could replace an image that jobs run',
    { remedy: 'add --name NAME, or ?name=NAME to the request' }
  )
}
