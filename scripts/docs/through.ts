import { THROUGH_COMMANDS, throughCommandOf } from '../../src/model/through-commands.ts'

const INTRODUCTION = `# Commands for other formats

A rule's [\`through\`](comparing.md#other-formats) prints a file in a form that the comparator reads. Each of these commands is
tested on a file from the format's usual library: it accepts rounding and another date, shows a change to each kind
of content, and fails on a damaged file.

The tool must be in the app's image. A job that meets such a file proposes the commands of its format, joined by \`||\`.`

const BINARY = `## Raw binary numbers

Needs od, and sed for a header. The first command reads doubles; write 4 for single precision. The second reads those
that follow a text header, as from ngspice, and leaves out its dated lines.

    ${throughCommandOf('binary f8')}
    ${throughCommandOf('binary f8 after Binary:')}`

/** The text of docs/through.md. */
export function throughPage(): string {
  const sections = Object.values(THROUGH_COMMANDS).map(({ title, omits, commands }) => {
    const lines = Object.values<string>(commands).map(command => `    ${command}`)
    const needs = `Needs ${Object.keys(commands).join(' or ')}.${omits === '' ? '' : ` Leaves out ${omits}.`}`
    return `## ${title}\n\n${needs}\n\n${lines.join('\n')}`
  })
  return `${[INTRODUCTION, ...sections, BINARY].join('\n\n')}\n`
}
