import { constants, readFileSync } from 'node:fs'
import { basename, dirname } from 'node:path'
import { containsPath, tryRealpath, tryStat } from '../../../fs/entries.ts'
import { readIgnoreRules } from '../../../fs/project.ts'
import { isInstalledPath } from '../../../protocol/caller-files.ts'
import { orUndefined } from '../../../util/fallible.ts'
import { osPath } from '../../../util/os-string.ts'
import { HIDDEN_BACKUPS, lineage } from '../../shared/tree.ts'

/** Files and directories that hold credentials, by the end of their path. */
const CREDENTIALS = [
  // keys and passwords
  ...['.ssh', '.gnupg', '.password-store', '.pki', '.local/share/keyrings', '.local/share/kwalletd', '.Xauthority'],
  ...['.netrc', '.authinfo', '.git-credentials', '.config/git/credentials', '.htpasswd', '.secrets', '.Renviron'],
  // clouds and clusters
  ...['.aws', '.azure', '.oci', '.kube', '.config/gcloud', '.boto', '.s3cfg', 'rclone.conf', '.docker/config.json'],
  ...['.vault-token', '.terraformrc', 'credentials.tfrc.json', '.databrickscfg', 'kubeconfig'],
  // databases
  ...['.pgpass', '.my.cnf', '.mylogin.cnf', '.pg_service.conf', '.dbt/profiles.yml'],
  // package registries and other services
  ...['.npmrc', '.pypirc', '.cargo/credentials', '.cargo/credentials.toml', '.gem/credentials', '.m2/settings.xml'],
  ...['.config/gh', '.kaggle', 'huggingface/token', 'huggingface/stored_tokens', '.huggingface/token', '.cdsapirc'],
  ...['credentials.json', 'token.json', 'secrets.json', 'secrets.yaml', 'secrets.yml', 'secrets.toml'],
  ...['.gradle/gradle.properties', '.config/wandb/settings'],
  // what was typed at a prompt
  ...['.Rhistory', 'history.sqlite', 'fish_history'],
  // browsers
  ...['.mozilla', '.thunderbird', '.config/google-chrome', '.config/chromium'],
  // the system
  ...['etc/shadow', 'etc/gshadow', 'etc/ssl/private', 'run/secrets', 'run/credentials'],
  // backups, whose paths no longer tell
  HIDDEN_BACKUPS
]
/** Only files: a directory named `.env` is a venv. */
const CREDENTIAL_FILE =
  /^\.env|\.(env|token|p12|pfx|jks|keytab|kdbx|tfstate|tfvars|tfvars\.json|kubeconfig)$|^id_(rsa|dsa|ecdsa|ed25519)(_sk)?$|^\.\w+_history$/
/** In lower case, because some file systems ignore case. */
const ENDS = CREDENTIALS.map(path => `/${path.toLowerCase()}`)
const NAMES = new Set(ENDS.map(end => basename(end)))

const PRIVATE_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(\r?\n|\\n)/
const URL_WITH_PASSWORD = /:\/\/[^\s/:@]+:[^\s/@]+@/
const MAY_HAVE_LOGINS = /(^|\/)(\.git\/config|\.gitconfig|git\/config|pip\.conf|uv\.toml|\.condarc)$/
const STARTUP_FILE =
  /\/(\.(bashrc|bash_(profile|login|aliases)|profile|zshrc|zshenv|zprofile|t?cshrc|rprofile)|config\.fish)$/
const ASSIGNED_SECRET = /(_KEY|APIKEY|TOKEN|SECRET|PASSWORD|PASSWD)\w*( *= *| +)["']?[\w+-]/
const SECRET_NAME = /(^|[._-])(key|apikey|secret|token|password)s?([._-]|$)/
/** An ignore rule for all files, or for all with an extension. */
const NAMES_NO_FILE = /^[/*]*\*(\.|\s*$)/
/** What `map`, editors and people add to the name of a copy. */
const BACKUP_SUFFIX = /(?<=[^/])(\.(old(-\d+)?|new|unfinished|bak|backup|orig|save|\d+|~\d+~)|~)+(?=\/|$)/g
/** As for a version that `map` keeps beside another. Numbered tokens are more likely data. */
const VERSION_NUMBER = /(?<!\/token)_\d+(?=(\.\w+)?$)/

export const READABLE_BY_OTHERS = constants.S_IRGRP | constants.S_IROTH
/** Larger files are data, even if a key occurs in them. */
export const MAX_CREDENTIAL_BYTES = 64 * 1024

/** In lower case. A backup counts like the file that it was made of. */
function originalOf(path: string): string {
  return path.toLowerCase().replaceAll(BACKUP_SUFFIX, '').replace(VERSION_NUMBER, '')
}

export function hasCredentialName(path: string, isDirectory: boolean): boolean {
  const lowered = originalOf(path)
  const name = basename(lowered)
  if (!isDirectory && CREDENTIAL_FILE.test(name)) return true
  return NAMES.has(name) && ENDS.some(end => lowered.endsWith(end))
}

export function hasCredentialContent(path: string, content: Buffer): boolean {
  const text = content.toString('latin1')
  const original = originalOf(path)
  if (STARTUP_FILE.test(original) && (ASSIGNED_SECRET.test(text) || URL_WITH_PASSWORD.test(text))) return true
  return PRIVATE_KEY.test(text) || (MAY_HAVE_LOGINS.test(original) && URL_WITH_PASSWORD.test(text))
}

/** A small file that its owner has closed to others, and either named like a secret or kept out of git by name. */
export function isKeptSecret(path: string, mode: number, cwd: string): boolean {
  if ((mode & READABLE_BY_OTHERS) !== 0 || !containsPath(cwd, path)) return false
  if (SECRET_NAME.test(basename(path).toLowerCase())) return true
  // Under a strict umask every file is closed. Temporary files are too, and end up in ignored directories.
  if (((tryStat(dirname(path))?.mode ?? 0) & READABLE_BY_OTHERS) === 0) return false
  const name = basename(path).replaceAll(BACKUP_SUFFIX, '')
  const rulesIn = (directory: string) => readIgnoreRules(directory, ['.gitignore'], rule => !NAMES_NO_FILE.test(rule))
  return [cwd, dirname(path)].some(directory => rulesIn(directory)?.ignores(name) === true)
}

/** All the tests at once, for a file that is about to be copied. The file server applies them step by step. */
export function isCredential(given: string, cwd: string): boolean {
  const path = tryRealpath(given) ?? given
  const stats = isInstalledPath(path) ? undefined : tryStat(path)
  if (stats?.isFile() !== true) return false
  const isOfProject = containsPath(cwd, path)
  const steps = lineage(path).filter(step => !isOfProject || !containsPath(step, cwd))
  if (steps.some(step => hasCredentialName(step, step !== path))) return true
  if (stats.size > MAX_CREDENTIAL_BYTES) return false
  // What cannot be read cannot be sent either.
  const content = orUndefined(() => readFileSync(osPath(path)))
  return isKeptSecret(path, stats.mode, cwd) || (content !== undefined && hasCredentialContent(path, content))
}
