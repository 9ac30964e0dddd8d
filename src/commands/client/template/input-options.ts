/** How sources are read and combined. The names are those of GNU parallel's options. */
export interface InputOptions {
  /** regular expression between columns */
  readonly colsep?: string | undefined
  /** lines are CSV records */
  readonly csv?: boolean | undefined
  /** the first line or value names the columns */
  readonly header?: boolean | undefined
  readonly skipFirstLine?: boolean | undefined
  /** ends a line; default: newline */
  readonly delimiter?: string | undefined
  /** sides of a value to strip of whitespace: `n`, `l`, `r` or `lr`; default: `lr` with `colsep`, else `n` */
  readonly trim?: string | undefined
  /** false skips input that is only whitespace */
  readonly runIfEmpty?: boolean | undefined
  /** pairs all sources, repeating the shorter ones */
  readonly link?: boolean | undefined
  readonly stdin?: AsyncIterable<Uint8Array> | undefined
  /** instead of `stdin`: lines that were read from it */
  readonly stdinLines?: readonly string[] | undefined
  /** told of lines that were skipped */
  readonly warn?: ((text: string) => void) | undefined
  /** what the files of sources are relative to */
  readonly cwd: string
}
