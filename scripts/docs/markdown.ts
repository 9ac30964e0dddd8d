export function tableRow(...cells: readonly string[]): string {
  return `| ${cells.map(cell => cell.replaceAll('|', '\\|')).join(' | ')} |`
}

export function tableHeader(...titles: readonly string[]): string {
  return `${tableRow(...titles)}\n|${'---|'.repeat(titles.length)}`
}

/** Keeps plain text, such as `data_<n>.bin` or a glob, from being read as markup. */
export function escapeMarkdown(text: string): string {
  return text.replace(/[\\<*]/g, '\\$&')
}
