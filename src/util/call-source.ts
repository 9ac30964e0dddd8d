/**
 * The source text of a call, for a thread or a child process to evaluate. The function must refer to nothing outside
 * itself, and so gets Node's modules from `process.getBuiltinModule`. The arguments must be JSON.
 */
export function callSource<Args extends readonly unknown[]>(program: (...args: Args) => void, ...args: Args): string {
  return `(${String(program)})(...${JSON.stringify(args)})`
}
