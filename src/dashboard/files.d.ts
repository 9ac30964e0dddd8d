// Types of Vite's asset imports.
declare module '*.svg' {
  const url: string
  export default url
}
declare module '*.css'
