/** Words at the place of a program that a shell knows itself. */
const BUILTINS = new Set(
  (
    'if then else elif fi for while until do done case esac in { } ( ) ! [ [[ test true false : ' +
    '. cd echo printf read set unset export exit return trap wait eval exec shift local'
  ).split(' ')
)

/** Programs that a command calls, so that only machines that have them are asked. */
export function programsOf(command: string): readonly string[] {
  const plain = command
    .replaceAll(/'[^']*'|"[^"]*"/g, 'quoted')
    // "2>&1" joins two streams: what follows it is no command
    .replaceAll(/\d*[<>]+&[\d-]*|&>+/g, ' ')
  const parts = plain.split(/[|;&\n]+|\bdo\b|\bthen\b|\belse\b/)
  const words = parts.flatMap(part => /^[\s({!]*(?:\w+=\S*\s+)*([\w.+-]+)/.exec(part)?.[1] ?? [])
  return [...new Set(words)].filter(word => !BUILTINS.has(word) && !word.startsWith('-') && word !== 'quoted')
}
