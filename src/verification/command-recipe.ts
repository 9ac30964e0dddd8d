import type { RecipeApp } from './check-receipt.ts'
import { textHash } from './sealed-file.ts'

/** The recipe in the receipt of a command job. Its commands and environment are not stored, so it only names them. */
export interface CommandRecipe {
  readonly commands: {
    readonly name: string
    /** outputs that the receipt leaves out, because they had changed before they were hashed */
    readonly unlisted: number
  }
}

export function isCommandRecipe(text: string): boolean {
  return text.startsWith('{"commands":')
}

/** Stands in for the app, whose hashes a statement has to have. */
export function commandRecipeApp(text: string): RecipeApp {
  const { name } = (JSON.parse(text) as CommandRecipe).commands
  const hash = textHash(name)
  return { name, appHash: hash, paramsHash: hash, specHash: hash, determinism: 'none' }
}
