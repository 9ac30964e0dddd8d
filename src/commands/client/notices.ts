import { counted } from '../../model/labels.ts'
import { commandText } from './template/replacement.ts'
import type { FilledCommand } from './types.ts'

/** Holds the untrusted results that no command names. Python cannot import from a directory of this name. */
export const FROM_OTHERS = 'from-others'

const TEXTS = {
  backedUp: (files: string) => `kept the previous ${files} as .old; --overwrite makes no backups`,
  keptForRetry: (files: string) => `kept the previous ${files} as .old, as the command failed; a rerun starts from it`,
  keptBeside: (files: string) => `kept your ${files}, and wrote the result as .new; --overwrite replaces such files`,
  conflict: (files: string) =>
    `several commands wrote ${files}: each version is kept, with a number; {#} in a name tells them apart`,
  overwritten: (files: string) =>
    `several commands wrote ${files}: the last version stays, and the others are kept as .old unless --overwrite is ` +
    'given; {#} in a name tells them apart',
  unseen: (files: string) =>
    `another machine wrote ${files} anew, as it was not sent there (--basefile sends a file); ` +
    'the previous version is kept as .old',
  joined: (files: string) => `several commands appended to ${files}: joined in input order`,
  reranInTurn: (files: string) =>
    `several commands read and changed ${files}, so they ran again, one after the other; ` +
    'if they lock what they share, --in-place is faster',
  reranForContent: (files: string) =>
    `several commands found ${files} missing or empty, so all but the first ran again`,
  tookTurns: (files: string) =>
    `several commands changed ${files} under a lock, which each held until it ended; --in-place is faster`,
  sameOpening: (files: string) =>
    `several commands began ${files} with the same line; if that is a header, write it before the job`,
  repeated: (_: string, commands: ReadonlySet<string>) =>
    `the requests of ${counted(commands.size, 'command')} may have been sent more than once, as --retries ` +
    `allows: ${firstOf(commands)}`,
  laterTry: (_: string, tries: ReadonlySet<string>) =>
    `some commands succeeded only at a later try: ${firstOf(tries)}. ` +
    'If such a code means success, name it in --ok-codes',
  earlierOutput: (directory: string) => `what their earlier tries printed and wrote is in ${directory}`,
  reranForEdit: (files: string) => `${files} changed while a command was changing it too, so that command ran again`,
  keptEdit: (files: string) => `${files} changed after a command had written it; that version is kept as .old`,
  unfinished: (files: string) => `what an interrupted call of this command had yet to write is in ${files}`,
  notUndone: (files: string) =>
    `${files} still holds what commands that now run again wrote before; to be rid of it, start without --resume`,
  backupAsInput: (files: string) => `the inputs include ${files}, which map kept as a backup; --overwrite makes none`,
  notRemoved: (files: string) => `did not remove ${files}, which has content that the removing command did not see`,
  undeclared: (files: string) =>
    `${files} went to ${FROM_OTHERS}/, as the command does not name such files; ` +
    '--return NAME puts a file among yours, and --overwrite all of them, if you trust the machines and the image',
  replacedUndeclared: (files: string) => `an untrusted result replaced ${files} of an earlier call`,
  autoLoaded: (files: string) =>
    `${files} left out: other programs load such files, so they are accepted only from your own machines, ` +
    'and from an image only with --overwrite',
  cutShort: (files: string) =>
    `discarded ${files}, as the command was stopped; --in-place writes files at once, and --checkpoint saves state`
} as const

/** "a.txt and 2 other files" */
export function listed(paths: Iterable<string>): string {
  const [first = '', ...others] = new Set(paths)
  return others.length === 0 ? first : `${first} and ${counted(others.length, 'other file')}`
}

const MAX_LINES = 20
const MAX_LABEL_CHARS = 60

function firstOf(items: ReadonlySet<string>): string {
  const more = items.size > MAX_LINES ? ` and ${items.size - MAX_LINES} more` : ''
  return [...items].slice(0, MAX_LINES).join(', ') + more
}

export function commandLabel({ seq, words }: FilledCommand): string {
  const text = commandText(words)
  return `${seq} (${text.length > MAX_LABEL_CHARS ? `${text.slice(0, MAX_LABEL_CHARS)}…` : text})`
}

/** A line, or a file to which a kind of notice applies. */
export type CommandNotice = readonly [kind: keyof typeof TEXTS | 'line', text: string]

/** Collects what the user should know after a run, one line for each kind. */
export class Notices {
  readonly #paths = new Map<keyof typeof TEXTS, Set<string>>()
  readonly #lines = new Set<string>()
  readonly #onAdded: ((notice: CommandNotice) => void) | undefined

  /** @param earlier those of earlier runs of the job, which `onAdded` has stored */
  constructor(earlier: readonly CommandNotice[] = [], onAdded?: (notice: CommandNotice) => void) {
    // A journal may hold kinds of notices that no longer exist.
    for (const notice of earlier) if (notice[0] === 'line' || notice[0] in TEXTS) this.#add(notice)
    this.#onAdded = onAdded
  }

  file(kind: keyof typeof TEXTS, path: string): void {
    this.#add([kind, path])
  }

  line(text: string): void {
    this.#add(['line', text])
  }

  #add(notice: CommandNotice): void {
    const [kind, text] = notice
    const known = kind === 'line' ? this.#lines : (this.#paths.get(kind) ?? new Set<string>())
    if (known.has(text)) return
    known.add(text)
    if (kind !== 'line') this.#paths.set(kind, known)
    this.#onAdded?.(notice)
  }

  all(): readonly string[] {
    const more = this.#lines.size - MAX_LINES
    return [
      ...[...this.#paths].map(([kind, paths]) => TEXTS[kind](listed(paths), paths)),
      ...[...this.#lines].slice(-MAX_LINES),
      ...(more > 0 ? [`and ${counted(more, 'more notice')}`] : [])
    ]
  }
}
