// Node 20 gives each object made by `{ ...old, more }` a hidden class of its own. That takes six times as long, and no
// code that reads such objects gets fast. With anything before the spread they share their class.
import { parseSync, Visitor } from 'rolldown/utils'

/** What each object has anyway. The bundler would take an empty spread out again. */
const NO_CHANGE = '__proto__: Object.prototype, '

/** A plugin of the bundler, for the program's own code. All stays on its line, so the source map still finds it. */
export const fastSpreads = {
  name: 'fast-spreads',
  transform: {
    filter: { id: { include: /\.ts$/, exclude: /node_modules/ }, code: /\{\s*\.\.\./ },
    handler(code, file) {
      const starts = []
      const visitor = new Visitor({
        ObjectExpression: ({ properties: [first, second] }) => {
          if (first?.type === 'SpreadElement' && second !== undefined) starts.push(first.start)
        }
      })
      visitor.visit(parseSync(file, code).program)
      const cuts = [0, ...starts.sort((a, b) => a - b)]
      return { code: cuts.map((from, i) => code.slice(from, cuts[i + 1])).join(NO_CHANGE), map: null }
    }
  }
}
