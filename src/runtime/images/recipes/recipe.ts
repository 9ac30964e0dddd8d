import { createHash } from 'node:crypto'
import { realpath, stat } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { CloneType, type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { NightshiftError } from '../../../model/errors.ts'
import { anySpelling } from '../../../model/paths.ts'
import { mayContain } from '../../../fs/folder-files.ts'
import { realLocation, RootedDir } from '../../../fs/rooted-dir.ts'
import { isRedirected } from '../../../fs/ownership.ts'
import { fileText } from '../../../fs/read-file.ts'

const Name = Type.String({ minLength: 1, maxLength: 256 })
/** apt takes a name with a hyphen at its start for an option, and a path for a package that may have such a name. */
const DEBIAN = '[A-Za-z0-9][\\w.+=~:-]*'
const DebianName = Type.String({ maxLength: 256, pattern: `^${DEBIAN}$` })
/** For an address in place of a name npm and pip run what they find there, without a question. */
const NPM = '(@[\\w.~-]+/)?\\w[\\w.~-]*(@[\\w.~^+-]+)?'
const PYPI = '[A-Za-z0-9][\\w.-]*==[\\w.+!-]+'

/** Files out of a package, without installing it. */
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
      description: 'where they go; a folder when it ends with "/". A file .gz is unpacked if this has no .gz'
    })
  },
  { additionalProperties: false }
)

export type PackageFile = Static<typeof PackageFileSchema>

export const PackageFilesSchema = Type.Array(PackageFileSchema, { maxItems: 256 })

/** A pretrained model. */
const ModelSchema = Type.Object(
  {
    name: Type.String({
      pattern: '^[A-Za-z0-9][\\w.-]{0,95}/[A-Za-z0-9_][\\w.-]{0,95}(@[A-Za-z0-9][\\w./-]{0,127})?$',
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
      Type.String({ minLength: 1, maxLength: 1024, description: 'a folder that holds the model, instead of the hub' })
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
      description: 'Debian packages; what they need comes along'
    }),
    python: Type.Optional(Type.String({ maxLength: 1024, description: 'a requirements file beside this one' })),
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
            description: 'a Python script that changes what "files" and "models" brought; it starts in the root folder'
          }),
          python: Type.Optional(Type.String({ maxLength: 1024, description: 'requirements of the script alone' }))
        },
        { additionalProperties: false }
      )
    )
  },
  { additionalProperties: false }
)

/** What an image is made of. */
export interface Recipe extends Static<typeof RecipeSchema> {
  /** the folder that its paths begin in; absolute, as programs that make images run elsewhere */
  readonly dir: string
  /** content of the files it names, by path */
  readonly texts: Readonly<Record<string, string>>
}

const RECIPE = 'image.json'
const REQUIREMENTS = 'requirements.txt'

/**
 * The recipe in a folder: its image.json, or a requirements.txt alone. Undefined when it has neither.
 * @throws NS_E_IMAGE
 */
export async function readRecipe(named: string): Promise<Recipe | undefined> {
  const path = resolve(named)
  // Trust goes by the real folder, so nothing else is read or run: ".." would begin at a stranger's link to a trusted
  // one. A way by another user stays, and makes none trusted.
  const place = await realpath(path).catch(() => undefined)
  if (place === undefined) return undefined
  const dir = isRedirected(path, place) ? path : place
  const file = join(dir, RECIPE)
  const text = await plainText(file).catch(throwIfUnsafe)
  if (text !== undefined) return await completeRecipe(dir, parse(text, file))
  return (await stat(join(dir, REQUIREMENTS)).catch(() => undefined))?.isFile() === true
    ? await completeRecipe(dir, { python: REQUIREMENTS })
    : undefined
}

/** Fills in what a recipe leaves out, and reads the files it names. */
export async function completeRecipe(dir: string, given: unknown): Promise<Recipe> {
  const recipe: unknown = Value.Default(RecipeSchema, given)
  if (!Value.Check(RecipeSchema, recipe)) {
    const [first] = Value.Errors(RecipeSchema, recipe)
    throw new NightshiftError(
      'NS_E_IMAGE',
      `${join(dir, RECIPE)}${first?.path ?? ''}: ${first?.message ?? 'is wrong'}`,
      { remedy: 'correct it; docs/apps.md lists what an image can be made of' }
    )
  }
  const names = [recipe.python, recipe.script?.run, recipe.script?.python].filter(name => name !== undefined)
  const texts: Record<string, string> = {}
  for (const name of names)
    texts[name] = await plainText(join(dir, name)).catch((cause: unknown) => {
      throwIfUnsafe(cause)
      throw new NightshiftError('NS_E_IMAGE', `the recipe names ${name}, which cannot be read in ${dir}`, { cause })
    })
  return { ...recipe, dir: resolve(dir), texts }
}

/** The requirements, constraints or folders of packages that a line has pip read. */
const NAMED_FOR_PIP = /^[ \t]*(?:-[rcf]|--(?:requirem|con|find)[\w-]*)[ \t=]*["']?([^\s"']+)/gm
/** What pip finds in such a folder. */
const PACKAGE = /\.(whl|zip|tar(\.\w+)?|t[bgxl]z|html?)$/i
/** What Python imports. */
const MODULE = /\.(pyc?|so)$/i

/** Tells the files, by their real paths, that say what runs when the image of a recipe is made. */
export async function runForRecipe({ dir, python, script }: Recipe): Promise<(file: string) => boolean> {
  const lists = [python, script?.python].flatMap(name => (name === undefined ? [] : join(dir, name)))
  const places = new Set<string>()
  for (const list of lists) {
    const place = new RootedDir(list).path
    if (places.has(place)) continue
    places.add(place)
    const text = await plainText(place).catch(() => '')
    for (const [, name = ''] of text.matchAll(NAMED_FOR_PIP)) lists.push(resolve(dirname(list), name))
  }
  const run = script === undefined ? undefined : realLocation(join(dir, script.run))
  const named = new Set([...places, ...(run === undefined ? [] : [run])].map(anySpelling))
  return given => {
    const file = anySpelling(given)
    return (
      named.has(file) ||
      (PACKAGE.test(file) && [...places].some(place => mayContain(place, given))) ||
      (run !== undefined && mayContain(dirname(run), given) && MODULE.test(file))
    )
  }
}

const MOST_TEXT_BYTES = 16 * 1024 ** 2

/** A recipe is read before its folder is trusted. Pipes have no end, nor have some files of /proc that seem empty. */
async function plainText(file: string): Promise<string> {
  const info = await stat(file)
  if (!info.isFile() || info.size > MOST_TEXT_BYTES)
    throw new NightshiftError('NS_E_IMAGE', `${file} is not a file, or too large`)
  return info.size === 0 ? '' : await fileText(file)
}

function throwIfUnsafe(error: unknown): undefined {
  if (error instanceof NightshiftError && error.code === 'NS_E_PATH_UNSAFE') throw error
}

function parse(text: string, file: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw new NightshiftError('NS_E_IMAGE', `${file} is not JSON`, { cause })
  }
}

/** Images with such names are made on the machine of their user, from the recipe in the folder that names them. */
export const OWN = 'localhost/'

/** The image of an app's own, named after it. */
export function ownImage(app: string): string {
  return `${OWN}${app.toLowerCase().replace(/[^a-z0-9]+/g, '-')}:1`
}

/** Names a result by all that it is made of. */
export function keyOf(...parts: readonly unknown[]): string {
  return createHash('sha256').update(JSON.stringify(parts)).digest('hex').slice(0, 32)
}
