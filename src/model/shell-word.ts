/** Words that need no quoting. `{}` qualifies, `{1..3}` does not. */
export const PLAIN_WORD = /^(?:[\w@%+=:,./-]|\{-?\w*[./#]{0,4}\})+$/

/** Inside single quotes, fish treats a backslash before a backslash or quote as an escape. */
const SPECIAL = /'|\\(?=['\\]|\p{Cc}|$)/gu
/** A terminal would take these for keystrokes. No word can hold a null byte. */
const CONTROL = /(?![\0\t\n])\p{Cc}/gu

/** Quotes a word for sh, bash, zsh and fish, so that a command can be run or pasted. */
export function quoted(word: string): string {
  if (PLAIN_WORD.test(word)) return word
  return `'${word.replaceAll(SPECIAL, "'\\$&'").replaceAll(CONTROL, printed)}'`
}

function printed(character: string): string {
  const bytes = Array.from(new TextEncoder().encode(character), byte => `\\${byte.toString(8)}`)
  return `'"$(printf '${bytes.join('')}')"'`
}
