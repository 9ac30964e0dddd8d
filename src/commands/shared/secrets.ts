// An exported secret stays on the caller's machine unless the user names it. Other machines get a placeholder, and a
// command that may depend on the real value moves to the caller's machine.
import type { CommandJobSpec } from '../../model/command.ts'
import type { Variables } from '../../model/task.ts'

const SECRET_WORD = /^(\w*(SECRETS?|TOKEN|PASS(WORD|WD|PHRASE)|(API|ACCESS|PRIVATE|SECRET)KEY)|KEY|PASS|PAT)\d*$/i
const SECRET_KIND = /(^|_)(AUTH|COOKIE|CREDENTIALS?|DSN|JWT|WEBHOOK)(_|$)|_PWD$/i
/** These say where a secret is, or which one to use. */
const REFERENCE_NAME = /_(FILE|PATH|DIR|SOCK)$|^BASH_FUNC_/i
const SECRET_VALUE = /:\/\/[^\s/:@]*:[^\s/@]+@|-----BEGIN [A-Z ]*PRIVATE KEY/
const IDENTIFIER = /[A-Za-z_]\w*/g

/** HTTP libraries refuse the control character. A space would break an unquoted `[ -n $NAME ]`. */
const PLACEHOLDER_MARK = 'nightshift-withheld-'
const placeholderOf = (name: string): string => `${PLACEHOLDER_MARK}${name}\u0001`

/** Code that only asks whether a variable is set: by what precedes the name, and by what follows it. */
const PRESENCE_TESTS: readonly (readonly [before: RegExp, after: RegExp])[] = [
  [/(\[|test) (! )?-[nz] "?\$\{?$/, /^(:?-)?\}?"?[\s;]/],
  [/\[ (! )?"\$\{?$/, /^(:?-)?\}?" \]/],
  [/(\[|test) (! )?-v $/, /^/],
  [/\$\{$/, /^:?\+/],
  [/["']$/, /^["'] (not )?in os\.environ/]
]
const CONTEXT_BYTES = 24

function isSecret(name: string, value: string): boolean {
  if (value === '' || REFERENCE_NAME.test(name)) return false
  return name.split('_').some(word => SECRET_WORD.test(word)) || SECRET_KIND.test(name) || SECRET_VALUE.test(value)
}

/** The variables that stay on the caller's machine. `--env` and NIGHTSHIFT_ENV name those that do not. */
export function secretVariablesOf({ env, forwardEnv = [] }: Pick<CommandJobSpec, 'env' | 'forwardEnv'>): Variables {
  const named = new Set([...forwardEnv, ...(env['NIGHTSHIFT_ENV'] ?? '').split(',')])
  return Object.fromEntries(Object.entries(env).filter(([name, value]) => !named.has(name) && isSecret(name, value)))
}

export function withPlaceholders(spec: CommandJobSpec, secrets: Variables): CommandJobSpec {
  const placeholders = Object.keys(secrets).map(name => [name, placeholderOf(name)] as const)
  return { ...spec, env: { ...spec.env, ...Object.fromEntries(placeholders) } }
}

/** Those of the secrets that a command line names. */
export function secretsNamedBy(argv: readonly string[], secrets: Variables): Variables {
  const words = new Set(argv.flatMap(word => word.match(IDENTIFIER) ?? []))
  return Object.fromEntries(Object.entries(secrets).filter(([name]) => words.has(name)))
}

/** The names of the variables that hold placeholders. */
export function withheldIn(env: Variables): string[] {
  return Object.keys(env).filter(name => env[name] === placeholderOf(name))
}

/** One of these variables whose value the program or script may read, since it has its name. */
export function secretUsedIn(code: Buffer, names: readonly string[]): string | undefined {
  return names.find(name => {
    for (let at = code.indexOf(name); at >= 0; at = code.indexOf(name, at + 1)) {
      const end = at + name.length
      const before = code.toString('latin1', Math.max(0, at - CONTEXT_BYTES), at)
      const after = code.toString('latin1', end, end + CONTEXT_BYTES)
      const isWord = !/\w$/.test(before) && !/^\w/.test(after)
      if (isWord && !PRESENCE_TESTS.some(([left, right]) => left.test(before) && right.test(after))) return true
    }
    return false
  })
}

/** The variable whose placeholder is in a command's output. */
export function placeholderIn(output: Buffer, names: readonly string[]): string | undefined {
  return names.find(name => output.includes(PLACEHOLDER_MARK + name))
}
