/** Shell keywords and builtins. */
const BUILTINS = new Set(
  (
    'if then else elif fi for while until do done case esac in { } ( ) ! [ [[ test true false : ' +
    '. cd echo printf read set unset export exit return trap wait eval exec shift local'
  ).split(' ')
)

/** The programs that a command invokes, used to select machines that have them. */
export function programsOf(command: string): readonly string[] {
  const plain = command
    .replaceAll(/'[^']*'|"[^"]*"/g, 'quoted')
    // The "&" in a redirection such as "2>&1" does not start a command.
    .replaceAll(/\d*[<>]+&[\d-]*|&>+/g, ' ')
  const parts = plain.split(/[|;&\n]+|\bdo\b|\bthen\b|\belse\b/)
  const words = parts.flatMap(part => /^[\s({!]*(?:\w+=\S*\s+)*([\w.+-]+)/.exec(part)?.[1] ?? [])
  return [...new Set(words)].filter(word => !BUILTINS.has(word) && !word.startsWith('-') && word !== 'quoted')
}
