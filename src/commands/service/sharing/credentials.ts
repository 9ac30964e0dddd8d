import { basename } from 'node:path'

/** Files and directories that hold credentials, by the end of their path. */
const CREDENTIALS = [
  // keys and passwords
  ...['.ssh', '.gnupg', '.password-store', '.pki', '.local/share/keyrings', '.local/share/kwalletd', '.Xauthority'],
  ...['.netrc', '.authinfo', '.git-credentials', '.config/git/credentials', '.htpasswd', '.secrets', '.Renviron'],
  // clouds and clusters
  ...['.aws', '.azure', '.oci', '.kube', '.config/gcloud', '.boto', '.s3cfg', 'rclone.conf', '.docker/config.json'],
  ...['.vault-token', '.terraformrc', 'credentials.tfrc.json', 'terraform.tfstate', '.databrickscfg'],
  // databases
  ...['.pgpass', '.my.cnf', '.mylogin.cnf'],
  // package registries and other services
  ...['.npmrc', '.pypirc', '.cargo/credentials', '.cargo/credentials.toml', '.gem/credentials', '.m2/settings.xml'],
  ...['.config/gh', '.kaggle', 'huggingface/token', 'huggingface/stored_tokens', '.huggingface/token', '.cdsapirc'],
  ...['credentials.json', 'token.json', 'secrets.json', 'secrets.yaml', 'secrets.yml', 'secrets.toml'],
  // browsers
  ...['.mozilla', '.thunderbird', '.config/google-chrome', '.config/chromium'],
  // the system
  ...['etc/shadow', 'etc/gshadow', 'etc/ssl/private', 'run/secrets', 'run/credentials']
]
/** Only files: a directory named `.env` is a venv. */
const CREDENTIAL_FILE =
  /^\.env|\.(env|token|p12|pfx|jks|keytab|kdbx)$|^id_(rsa|dsa|ecdsa|ed25519)(_sk)?$|^\.\w+_history$/
/** In lower case, because some file systems ignore case. */
const ENDS = CREDENTIALS.map(path => `/${path.toLowerCase()}`)
const NAMES = new Set(ENDS.map(end => basename(end)))

const PRIVATE_KEY = /-----BEGIN [A-Z ]*PRIVATE KEY( BLOCK)?-----(\r?\n|\\n)/
const URL_WITH_PASSWORD = /:\/\/[^\s/:@]+:[^\s/@]+@/
const MAY_HAVE_LOGINS = /(^|\/)(\.git\/config|\.gitconfig|git\/config|pip\.conf|uv\.toml|\.condarc)$/

/** Larger files are data, even if a key occurs in them. */
export const MAX_CREDENTIAL_BYTES = 64 * 1024

export function hasCredentialName(path: string, isDirectory: boolean): boolean {
  const lowered = path.toLowerCase()
  const name = basename(lowered)
  if (!isDirectory && CREDENTIAL_FILE.test(name)) return true
  return NAMES.has(name) && ENDS.some(end => lowered.endsWith(end))
}

export function hasCredentialContent(path: string, content: Buffer): boolean {
  const text = content.toString('latin1')
  return PRIVATE_KEY.test(text) || (MAY_HAVE_LOGINS.test(path) && URL_WITH_PASSWORD.test(text))
}
