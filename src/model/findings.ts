export type Severity = 'ok' | 'note' | 'warning' | 'broken'

/** The result of one check, by `nightshift doctor` or by a running coordinator. */
export interface Finding {
  /** stable, machine-readable identifier */
  readonly code: string
  readonly severity: Severity
  readonly text: string
  readonly remedy?: string
}

export function ok(code: string, text: string): Finding {
  return { code, severity: 'ok', text }
}

export function note(code: string, text: string, remedy?: string): Finding {
  return { code, severity: 'note', text, remedy }
}

export function warning(code: string, text: string, remedy: string): Finding {
  return { code, severity: 'warning', text, remedy }
}

export function broken(code: string, text: string, remedy: string): Finding {
  return { code, severity: 'broken', text, remedy }
}
