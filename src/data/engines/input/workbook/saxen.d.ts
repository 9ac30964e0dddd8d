// The package has no types. These are the hooks in use.
declare module 'saxen' {
  export class Parser {
    on(event: 'openTag', listener: (name: string, attributes: () => Record<string, string> | false) => void): this
    on(event: 'closeTag' | 'text' | 'cdata', listener: (value: string) => void): this
    on(event: 'error', listener: (error: Error) => void): this
    write(xml: string): this
    end(): unknown
  }
}
