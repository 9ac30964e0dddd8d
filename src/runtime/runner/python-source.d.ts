/** The build bundles a Python file as its text. */
declare module '*.py' {
  const source: string
  export default source
}

declare module 'pyodide/pyodide.asm.mjs' {
  const create: NonNullable<import('./python-host.ts').LoadOptions['createPyodideModule']>
  export default create
}
