export const sqlText = (text: string): string => `'${text.replaceAll("'", "''")}'`
export const sqlName = (name: string): string => `"${name.replaceAll('"', '""')}"`
export const sqlMatches = (value: string, pattern: string): string => `regexp_full_match(${value}, ${sqlText(pattern)})`
/** Escapes glob characters, by which a name such as `a*.csv` would match other files too. */
export const sqlFiles = (paths: readonly string[]): string =>
  `[${paths.map(path => sqlText(path.replaceAll(/[*?[]/g, '[$&]'))).join(',')}]`
