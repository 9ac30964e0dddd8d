import { quoted } from '../model/shell-word.ts'

const WORD = String.raw`(?:'[^'\n]*'|\\'|[^\s'";,()&])+`
const SWITCH = '--(?:(?:no-)?allow-partial|partial|follow|detach|explain|remove)\\b'
/** The other commands of `node` are for a worker. */
const VERB = '(?:(?:job|wallet) [a-z-]+|node (?:list|describe|dismiss|pardon|vouch))'
const SUBJECT = String.raw`${VERB}(?: (?=j-|[A-Z\d])${WORD})?|user change ${WORD}`
const REPLAY = `app test ${WORD}(?= --chunk)`
/** A command that talks to the coordinator. It ends with its last option, as a sentence may go on after it. */
const COMMAND = new RegExp(`nightshift (?:${SUBJECT}|${REPLAY})(?: ${SWITCH}| --[a-z-]+(?: (?!--)${WORD})?)*`, 'g')

/** Makes the commands that a text suggests reach the coordinator of this data directory. */
export function withDataOption(text: string, dataDir: string | undefined): string {
  if (dataDir === undefined) return text
  return text.replaceAll(COMMAND, command =>
    command.includes(' --data ') ? command : `${command} --data ${quoted(dataDir)}`
  )
}
