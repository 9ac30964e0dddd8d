import { createHash } from 'node:crypto'
import { realpath, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { CloneType, type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../../../model/errors.ts'
import { foldPathSpelling } from '../../../model/paths.ts'
import { realLocation, RootedDir } from '../../../fs/rooted-dir.ts'
import { isRedirected } from '../../../fs/ownership.ts'
import { fileText } from '../../../fs/read-file.ts'
import { mayContain } from '../../../fs/entries.ts'
import { parseJsonObject } from '../../../util/parse-json-object.ts'

const Name = Type.String({ minLength: 1, maxLength: 256 })
/** Prevents option injection into apt, by a leading hyphen or by the path of a package with such a name. */
const DEBIAN = '[A-Za-z0-9][\\w.+=~:-]*'
const DebianName = Type.String({ maxLength: 256, pattern: `^${DEBIAN}$` })
/** Registry names only: given a URL, npm and pip would execute its code without approval. */
const NPM = '(@[\\w.~-]+/)?\\w[\\w.~-]*(@[\\w.~^+-]+)?'
const PYPI = '[A-Za-z0-9][\\w.-]*==[\\w.+!-]+'

export const PYTHON_VERSION = '3\\.\\d{1,2}(?:\\.\\d{1,3})?'
/** The `python_version` that stands for the Python of the host's distribution. */
export const DEBIAN_PYTHON = 'debian'

/** Files to extract from a package without installing it. */
const PackageFileSchema = Type.Object(
  {
    from: Type.String({
      pattern: `^(debian:${DEBIAN}|pypi(-source)?:${PYPI}|npm:${NPM})$`,
      description:
        'where the files come from: debian:NAME, pypi:NAME==VERSION, pypi-source:NAME==VERSION, npm:NAME@VERSION'
    }),
    path: Type.String({
      minLength: 1,
      maxLength: 1024,
      description: 'the file in the package, or several with "*"; "a.tar.gz!b" means b in the archive a.tar.gz'
    }),
    to: Type.String({
      minLength: 1,
      maxLength: 1024,
      description: 'where they go; a directory when it ends with "/". A file .gz is unpacked if this has no .gz'
    })
  },
  { additionalProperties: false }
)

export type PackageFile = Static<typeof PackageFileSchema>

export const PackageFilesSchema = Type.Array(PackageFileSchema, { maxItems: 256 })

export const MODEL_NAME = /^[A-Za-z0-9][\w.-]{0,95}[/][A-Za-z0-9_][\w.-]{0,95}(@[A-Za-z0-9][\w./-]{0,127})?$/

/** A pretrained model. */
const ModelSchema = Type.Object(
  {
    name: Type.String({
      pattern: MODEL_NAME.source,
      description: 'OWNER/NAME on the model hub; "@" with a commit, tag or branch after it chooses a revision'
    }),
    files: Type.Optional(
      Type.Array(Name, {
        minItems: 1,
        maxItems: 64,
        description: 'which of its files, with "*" and "**"; default all, but weights in one format only'
      })
    ),
    folder: Type.Optional(
      Type.String({
        minLength: 1,
        maxLength: 1024,
        description: 'a directory that holds the model, instead of the hub'
      })
    )
  },
  { additionalProperties: false }
)

export type ModelPart = Static<typeof ModelSchema>

const RecipeSchema = Type.Object(
  {
    debian: Type.Array(DebianName, {
      maxItems: 1024,
      default: [],
      description: 'Debian packages; dependencies are included'
    }),
    install: Type.Optional(
      Type.Literal('full', {
        description: 'install the essential packages too, and run maintainer scripts; default: only unpack'
      })
    ),
    python: Type.Optional(Type.String({ maxLength: 1024, description: 'a requirements file beside this one' })),
    python_version: Type.Optional(
      Type.String({
        pattern: `^(${PYTHON_VERSION}|${DEBIAN_PYTHON})$`,
        description: 'such as "3.14", or "debian"; default: that of .python-version, or of your python3'
      })
    ),
    npm: Type.Array(Type.String({ maxLength: 256, pattern: `^${NPM}$` }), {
      maxItems: 1024,
      default: [],
      description: 'npm packages'
    }),
    files: CloneType(PackageFilesSchema, { default: [] }),
    models: Type.Array(ModelSchema, { maxItems: 16, default: [], description: 'models that the app loads by name' }),
    script: Type.Optional(
      Type.Object(
        {
          run: Type.String({
            maxLength: 1024,
            description:
              'a Python script that changes what "files" and "models" brought; it starts in the root directory'
          }),
          python: Type.Optional(Type.String({ maxLength: 1024, description: 'requirements of the script alone' }))
        },
        { additionalProperties: false }
      )
    )
  },
  { additionalProperties: false }
)

export interface Recipe extends Static<typeof RecipeSchema> {
  /** base directory of its paths; absolute, because build tools run elsewhere */
  readonly dir: string
  /** contents of referenced files, by path */
  readonly texts: Readonly<Record<string, string>>
}

const RECIPE = 'image.json'
const REQUIREMENTS = 'requirements.txt'

/**
 * Reads image.json, or else requirements.txt, from a directory. Undefined if it has neither.
 * @throws NS_E_IMAGE
 */
export async function readRecipe(named: string): Promise<Recipe | undefined> {
  const path = resolve(named)
  // Approval applies to the real path, so read from there: ".." could otherwise resolve from an untrusted symlink to
  // an approved directory. A path that another user can redirect stays unresolved and confers no trust.
  const place = await realpath(path).catch(() => undefined)
  if (place === undefined) return undefined
  const dir = isRedirected(path, place) ? path : place
  const file = join(dir, RECIPE)
  const text = await readRegularFile(file).catch(throwIfUnsafe)
  if (text !== undefined)
    return await completeRecipe(dir, parseJsonObject(text.replace(/^\uFEFF/, ''), file, 'NS_E_IMAGE'))
  return (await stat(join(dir, REQUIREMENTS)).catch(() => undefined))?.isFile() === true
    ? await completeRecipe(dir, { python: REQUIREMENTS })
    : undefined
}

/** Applies defaults, validates the recipe and reads the files it references. */
export async function completeRecipe(dir: string, given: unknown): Promise<Recipe> {
  const recipe: unknown = Value.Default(RecipeSchema, given)
  if (!Value.Check(RecipeSchema, recipe)) {
    const [first] = Value.Errors(RecipeSchema, recipe)
    throw new NightshiftError(
      'NS_E_IMAGE',
      `${join(dir, RECIPE)}${first?.path ?? ''}: ${first?.message ?? 'is wrong'}`,
      {
        remedy:
          first?.path === '/python_version'
            ? 'write a version in quotes, such as "3.14", or "debian"'
            : 'correct it; docs/bring-your-own.md describes the format'
      }
    )
  }
  const names = [recipe.python, recipe.script?.run, recipe.script?.python].filter(name => name !== undefined)
  const texts: Record<string, string> = {}
  for (const name of names)
    texts[name] = await readRegularFile(join(dir, name)).catch((cause: unknown) => {
      throwIfUnsafe(cause)
      throw new NightshiftError('NS_E_IMAGE', `the recipe names ${name}, which cannot be read in ${dir}`, {
        remedy: 'create that file, or correct its name',
        cause
      })
    })
  return { ...recipe, dir: resolve(dir), texts }
}

/** Matches pip's -r, -c and -f references in a requirements file. */
const PIP_FILE_REFERENCE = /^[ \t]*(?:-[rcf]|--(?:requirem|con|find)[\w-]*)[ \t=]*["']?([^\s"']+)/gm
/** Files that pip considers in a --find-links directory. */
const PACKAGE = /\.(whl|zip|tar(\.\w+)?|t[bgxl]z|html?)$/i
/** Importable Python modules. */
const MODULE = /\.(pyc?|so)$/i

/** Returns a predicate on real paths: whether a file controls the code executed by this recipe's build. */
export async function recipeCodeMatcher({ dir, python, script }: Recipe): Promise<(file: string) => boolean> {
  const lists = [python, script?.python].flatMap(name => (name === undefined ? [] : join(dir, name)))
  const places = new Set<string>()
  for (const list of lists) {
    const place = new RootedDir(list).path
    if (places.has(place)) continue
    places.add(place)
    const text = await readRegularFile(place).catch(() => '')
    for (const [, name = ''] of text.matchAll(PIP_FILE_REFERENCE)) lists.push(resolve(dirname(list), name))
  }
  const run = script === undefined ? undefined : realLocation(join(dir, script.run))
  const named = new Set([...places, ...(run === undefined ? [] : [run])].map(foldPathSpelling))
  return given => {
    const file = foldPathSpelling(given)
    return (
      named.has(file) ||
      (PACKAGE.test(file) && [...places].some(place => mayContain(place, given))) ||
      (run !== undefined && mayContain(dirname(run), given) && MODULE.test(file))
    )
  }
}

const MAX_TEXT_BYTES = 16 * 1024 ** 2

/** Bounded read, as recipes are read before approval. FIFOs and some zero-size /proc files never end. */
export async function readRegularFile(file: string): Promise<string> {
  const info = await stat(file)
  if (!info.isFile() || info.size > MAX_TEXT_BYTES)
    throw new NightshiftError('NS_E_IMAGE', `${file} is not a file, or too large`)
  return info.size === 0 ? '' : await fileText(file)
}

function throwIfUnsafe(error: unknown): undefined {
  if (error instanceof NightshiftError && error.code === 'NS_E_PATH_UNSAFE') throw error
}

/** Advice for a program that fails in the recipe's image, if the way it was built may be the cause. */
export function installAdvice(recipe: Recipe | undefined): string | undefined {
  if (recipe === undefined || recipe.install === 'full' || recipe.debian.length === 0) return undefined
  return `if a program of the image lacks a file or shell, add "install": "full" to ${join(recipe.dir, RECIPE)}`
}

/** Prefix of images that are built locally from the recipe in the app's directory. */
export const LOCAL_IMAGE_PREFIX = 'localhost/'

export function localImageName(app: string): string {
  return `${LOCAL_IMAGE_PREFIX}${app.toLowerCase().replace(/[^a-z0-9]+/g, '-')}:1`
}

/** Cache key over all inputs. */
export function keyOf(...parts: readonly unknown[]): string {
  return createHash('sha256').update(JSON.stringify(parts)).digest('hex').slice(0, 32)
}
