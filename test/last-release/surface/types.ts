import { join } from 'node:path'
import ts from 'typescript'
import type { Surface } from './surface-type.ts'

const MAX_DEPTH = 5

/** For each export of the package, the paths to its public members, parameters and results, with primitive types. */
export function typeSurface(root: string): Surface {
  const entry = join(root, 'src/index.ts')
  const { config } = ts.readConfigFile(join(root, 'tsconfig.json'), path => ts.sys.readFile(path))
  const program = ts.createProgram([entry], ts.convertCompilerOptionsFromJson(config.compilerOptions, root).options)
  const checker = program.getTypeChecker()
  const module = checker.getSymbolAtLocation(program.getSourceFile(entry) as ts.SourceFile) as ts.Symbol

  const isPublic = ({ name, declarations = [] }: ts.Symbol): boolean =>
    !/^(#|__)/.test(name) &&
    declarations.some(
      node =>
        node.getSourceFile().fileName.startsWith(join(root, 'src')) &&
        ts.getJSDocDeprecatedTag(node) === undefined &&
        (ts.getCombinedModifierFlags(node) & ts.ModifierFlags.NonPublicAccessibilityModifier) === 0
    )

  const walk = (type: ts.Type, path: string, depth: number): string[] => {
    if (type.isUnion()) return type.types.flatMap(part => walk(part, path, depth))
    if (type.flags & (ts.TypeFlags.StringLike | ts.TypeFlags.NumberLike | ts.TypeFlags.BigIntLike))
      return [`${path}:${checker.typeToString(checker.getBaseTypeOfLiteralType(type))}`]
    if (type.flags & ts.TypeFlags.BooleanLike) return [`${path}:boolean`]
    if (depth === MAX_DEPTH) return []
    if (/^(Promise|(Readonly)?Array|Async(Generator|Iterable))$/.test(type.getSymbol()?.name ?? '')) {
      const [element] = checker.getTypeArguments(type as ts.TypeReference)
      return element === undefined ? [] : walk(element, checker.isArrayType(type) ? `${path}[]` : path, depth)
    }
    const into = (symbol: ts.Symbol, to: string): string[] => [
      to,
      ...walk(checker.getTypeOfSymbol(symbol), to, depth + 1)
    ]
    return [
      ...type
        .getProperties()
        .filter(isPublic)
        .flatMap(member => into(member, `${path}.${member.name}`)),
      ...type
        .getCallSignatures()
        .flatMap(call => [
          ...call.parameters.flatMap((parameter, i) => into(parameter, `${path}(${i + 1})`)),
          ...walk(call.getReturnType(), `${path}()`, depth + 1)
        ])
    ]
  }

  return new Map(
    checker.getExportsOfModule(module).map(exported => {
      const symbol = exported.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported
      const isType = (symbol.flags & ts.SymbolFlags.Type) !== 0
      const type = isType ? checker.getDeclaredTypeOfSymbol(symbol) : checker.getTypeOfSymbol(symbol)
      // Functions take and return exported types, which have lines of their own.
      return [exported.name, walk(type, '', isType ? 0 : MAX_DEPTH - 2)]
    })
  )
}
