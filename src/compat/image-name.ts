import { NightshiftError } from '../model/errors.ts'

/** 7e27023 defaulted to the name in the archive, which let an archive replace any image. */
export function requireImageName(name: string | undefined): string {
  if (name !== undefined) return name
  throw new NightshiftError(
    'NS_E_USAGE',
    'the image needs a name: the one in the archive is not used, as it could replace an image that jobs run',
    { remedy: 'add --name NAME, or ?name=NAME to the request' }
  )
}
