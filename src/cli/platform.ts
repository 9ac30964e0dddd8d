import { NightshiftError } from '../model/errors.ts'

/** Commands that need a POSIX shell and signals. The others can act as clients of a remote coordinator. */
const NEED_POSIX = ['up', 'join', 'map', 'worker', 'coordinator', 'cluster', 'service', 'example', 'doctor']

/** @throws NS_E_PLATFORM on native Windows */
export function requireSupportedPlatform(command: string): void {
  if (process.platform !== 'win32' || !NEED_POSIX.includes(command)) return
  throw new NightshiftError('NS_E_PLATFORM', `"nightshift ${command}" does not run on native Windows`, {
    remedy: 'use WSL2: run "wsl --install", then install Node.js, bubblewrap and Nightshift inside it'
  })
}
