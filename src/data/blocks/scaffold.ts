import { readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { localImageName } from '../../runtime/images/recipes/recipe.ts'
import { BLOCK_NAME_PATTERN, type BlockKind, type Platform, PLATFORMS, type Template } from '../../model/block.ts'
import { NightshiftError } from '../../model/errors.ts'
import { addFile } from '../../fs/replace-file.ts'
import { makeDirectory } from '../../fs/ownership.ts'
import { fileText } from '../../fs/read-file.ts'

interface ScaffoldOptions {
  readonly name: string
  /** default `python-wasm`; `docker` runs the same script in a stock Python image, `host` with the machine's Python */
  readonly platform?: Platform
  /** text of a requirements file; the app then runs in an image of its own with these packages */
  readonly requirements?: string
}

/**
 * Writes a new block into `dir` that runs without changes. An app also gets an example chunk and a template.
 *
 * @returns the paths of the files, relative to `dir`
 * @throws NS_E_USAGE when the directory is not empty, the name is invalid, or the platform cannot run Python
 */
export async function scaffoldBlock(
  kind: BlockKind,
  dir: string,
  options: ScaffoldOptions
): Promise<readonly string[]> {
  const { requirements } = options
  const platform = requirements === undefined ? (options.platform ?? 'python-wasm') : 'docker'
  checkOptions(options.name, platform)
  await checkEmpty(dir)
  await makeDirectory(dir)
  const files = filesOf(kind, { ...options, platform })
  for (const [path, text] of Object.entries(files)) await addFile(join(dir, path), text)
  return Object.keys(files)
}

/** A template that runs `app` on the lines of a text. Without an app it is blank. */
export function scaffoldTemplate(id: string, app?: string): Template {
  const params = { partitioner: {}, app: {}, assembler: {} }
  const config = { taskTimeout: 300 }
  const blank = { id, description: '', app: '', partitioner: 'passthrough', assembler: 'passthrough', params, config }
  if (app === undefined) return blank
  return {
    ...blank,
    app,
    partitioner: 'lines',
    assembler: 'concat',
    params: { ...params, partitioner: { count: 1000 } }
  }
}

/** Whether an example is still the generated one, which need not suit the script that the user wrote since. */
export async function isScaffoldExample({
  path,
  size,
  params
}: {
  readonly path: string
  readonly size: number
  readonly params: object
}): Promise<boolean> {
  return Object.keys(params).length === 0 && size === EXAMPLE.length && (await fileText(path)) === EXAMPLE
}

const sampleTemplateDescription = (app: string): string =>
  `Runs ${app} on every 1000 lines of a text, and adds up the results`

/** Whether a template is still the generated one, although the script that it was made for is gone. */
export async function isOrphanedSampleTemplate(template: Template, entrypointPath: string): Promise<boolean> {
  const { app = '', description, partitioner, assembler } = template
  if (description !== sampleTemplateDescription(app) || partitioner !== 'lines' || assembler !== 'sum') return false
  const script = await fileText(entrypointPath).catch(() => '')
  // directories that were generated up to 0.7 have this argument
  return script.replace(', errors="replace"', '').replaceAll('\r\n', '\n') !== APP.script
}

function checkOptions(name: string, platform: Platform): void {
  if (!new RegExp(BLOCK_NAME_PATTERN).test(name)) {
    throw new NightshiftError('NS_E_USAGE', `"${name}" is not a name of a block`, {
      remedy: 'use letters, digits, "-" and "_", at most 64'
    })
  }
  if (platform === 'wasm' || !PLATFORMS.includes(platform)) {
    throw new NightshiftError(
      'NS_E_USAGE',
      'new blocks are made for "python-wasm", "docker" or "host", ' +
        `not for "${String(platform)}" (platforms are ${PLATFORMS.join(', ')})`,
      {
        remedy:
          'a wasm block is a directory with app/main.wasm, ' +
          'compiled for WASI preview 1, and a manifest.json of platform "wasm"'
      }
    )
  }
}

async function checkEmpty(dir: string): Promise<void> {
  try {
    if ((await readdir(dir)).length === 0) return
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return
  }
  throw new NightshiftError('NS_E_USAGE', `${dir} exists already; nothing was written`, {
    remedy: 'choose another name, or remove it first'
  })
}

function filesOf(kind: BlockKind, { name, platform, requirements }: ScaffoldOptions): Record<string, string> {
  const { description, parameter, script, readme } = SKELETONS[kind]
  const files: Record<string, string> = {
    'manifest.json': json({
      name,
      version: '0.1',
      type: kind,
      description,
      entrypoint: 'main.py',
      platform,
      platform_config:
        requirements !== undefined
          ? { container: localImageName(name) }
          : platform === 'docker'
            ? { container: 'python:3.13-slim', allow_wasm: true }
            : {},
      device_requirements: { min_cpu: 1, min_memory: 0.5 },
      ...(kind === 'app' ? { determinism: 'bitwise' } : {})
    }),
    // Open, so that a rewritten script accepts its own parameters.
    'schema.json': json({
      $schema: 'http://json-schema.org/draft-07/schema#',
      type: 'object',
      properties: parameter,
      additionalProperties: true
    }),
    'app/main.py': script,
    'README.md': readme(name)
  }
  if (requirements !== undefined) files['requirements.txt'] = requirements
  if (kind === 'app') {
    files['example/data.bin'] = EXAMPLE
    files['template.json'] = json({
      id: `${name}-template`,
      description: sampleTemplateDescription(name),
      app: name,
      partitioner: 'lines',
      assembler: 'sum',
      params: { partitioner: { count: 1000 }, app: {}, assembler: {} }
    })
  }
  return files
}

function json(value: unknown): string {
  return JSON.stringify(value, undefined, 2) + '\n'
}

interface Skeleton {
  readonly description: string
  /** its parameter, as JSON Schema properties */
  readonly parameter: Readonly<Record<string, unknown>>
  readonly script: string
  readonly readme: (name: string) => string
}

const EXAMPLE = 'the night shift begins when the day shift ends\nthe machines stay where they are\n'

const APP: Skeleton = {
  description: 'Counts lines and words of a piece of text',
  parameter: {
    min_length: { type: 'integer', minimum: 1, default: 1, description: 'Ignore words with fewer letters' }
  },
  script: `"""Counts the lines and words of one chunk of text."""
import collections
import json
import os
import re

chunk_path = os.path.join(os.environ["TASK_DIR"], "data.bin")
task_results_dir = os.environ["TASK_RESULTS_DIR"]
app_params = json.loads(os.environ["APP_PARAMS"])

if __name__ == "__main__":
    min_length = app_params.get("min_length", 1)

    with open(chunk_path, encoding="utf-8") as chunk:
        text = chunk.read()

    words = [word for word in re.findall(r"\\w+", text.lower()) if len(word) >= min_length]
    result = {
        "lines": len(text.splitlines()),
        "words": len(words),
        "counts": dict(sorted(collections.Counter(words).items())),
    }

    with open(os.path.join(task_results_dir, "words.json"), "w", encoding="utf-8") as output:
        json.dump(result, output, ensure_ascii=False)

    print(f"chunk {os.environ.get('CHUNK_NUMBER', '0')}: {result['lines']} lines, {result['words']} words")
`,
  readme: name => `# ${name}

Counts lines and words of a text, one chunk per task.

- \`app/main.py\` reads \`$TASK_DIR/data.bin\` and writes files to \`$TASK_RESULTS_DIR\`.
- Parameters arrive as JSON in \`$APP_PARAMS\`; \`schema.json\` validates those it lists.
  Set its \`additionalProperties\` to \`false\` to reject all others.
- Try one chunk here: \`nightshift app test ${name} --input some.txt\`, or without \`--input\` on \`example/data.bin\`
- Run a whole job: \`nightshift job run --app ${name} --input some.txt --out results --local-cluster 2\`. How the input
  is cut and the results are joined stands in \`template.json\`; what you type wins over it.
  That template fits only this script. For one of your own, delete it or rewrite it, including its description.
- \`determinism\` in \`manifest.json\` says how two results of a chunk are compared: by their bytes (\`bitwise\`),
  or by their content, within the tolerance in \`compare\` (\`fuzzy\`). Either way, keep clocks, unseeded
  randomness (\`$CHUNK_SEED\` is a seed) and the order of a set out of the results.
  \`nightshift app test ${name} --repeat 3\` shows what differs, and proposes a setting.
`
}

const PARTITIONER: Skeleton = {
  description: 'Cuts text files into chunks of a number of lines',
  parameter: { lines: { type: 'integer', minimum: 1, default: 100, description: 'Lines per chunk' } },
  script: `"""Cuts every input file into chunks of a number of lines."""
import itertools
import json
import os

params = json.loads(os.environ["PARTITIONER_PARAMS"])
lines = params.get("lines", 100)
source_dir, chunks_dir = os.environ["SOURCE_DIR"], os.environ["CHUNKS_DIR"]

chunk = 0
for folder, folders, names in os.walk(source_dir):
    folders.sort()
    for name in sorted(names):
        with open(os.path.join(folder, name), "rb") as source:
            while piece := list(itertools.islice(source, lines)):
                with open(os.path.join(chunks_dir, f"data_{chunk}.bin"), "wb") as output:
                    output.writelines(piece)
                chunk += 1

print(f"{chunk} chunks of at most {lines} lines")
`,
  readme: name => `# ${name}

A partitioner: cuts text files into chunks of \`lines\` lines.

- \`app/main.py\` reads \`$SOURCE_DIR\` and writes \`data_0.bin\`, \`data_1.bin\` … to \`$CHUNKS_DIR\`, without a gap.
- Parameters arrive as JSON in \`$PARTITIONER_PARAMS\`; \`schema.json\` validates those it lists.
  Set its \`additionalProperties\` to \`false\` to reject all others.
- Use it:
  \`nightshift job run --app APP --partitioner ${name} --param partitioner.lines=50 --input some.txt --out results\`
- No chunk at all is an error: look at an empty input first.
`
}

const ASSEMBLER: Skeleton = {
  description: 'Adds up the numbers and counts of all JSON results',
  parameter: {
    top: { type: 'integer', minimum: 1, default: 20, description: 'How many of the most frequent entries to keep' }
  },
  script: `"""Adds up the JSON results of all chunks: numbers by name, and the entries of "counts"."""
import collections
import json
import os

params = json.loads(os.environ["ASSEMBLER_PARAMS"])
top = params.get("top", 20)
task_results_dir, output_dir = os.environ["TASK_RESULTS_DIR"], os.environ["OUTPUT_DIR"]

totals, counts, files = collections.Counter(), collections.Counter(), 0
for name in sorted(os.listdir(task_results_dir)):
    if not name.endswith(".json"):
        raise SystemExit(f"{name} is no JSON file, and would be left out")
    with open(os.path.join(task_results_dir, name), encoding="utf-8") as source:
        result = json.load(source)
    files += 1
    counts.update(result.get("counts", {}))
    totals.update({key: value for key, value in result.items() if isinstance(value, (int, float))})

ranking = sorted(counts.items(), key=lambda entry: (-entry[1], entry[0]))[:top]
with open(os.path.join(output_dir, "total.json"), "w", encoding="utf-8") as output:
    json.dump({**totals, "top": dict(ranking)}, output, ensure_ascii=False, indent=2)

print(f"added up {files} results")
`,
  readme: name => `# ${name}

An assembler: adds up the JSON results of all chunks into \`total.json\`.

- \`app/main.py\` reads the results of all tasks from \`$TASK_RESULTS_DIR\` and writes to \`$OUTPUT_DIR\`.
- When two tasks wrote \`words.json\`, the files are there as \`words_0.json\`, \`words_1.json\` …;
  \`$RESULTS_INDEX\` is a JSON file that maps chunks to files and back.
- Parameters arrive as JSON in \`$ASSEMBLER_PARAMS\`; \`schema.json\` validates those it lists.
  Set its \`additionalProperties\` to \`false\` to reject all others.
- Use it: \`nightshift job run --app APP --assembler ${name} --param assembler.top=5 --input some.txt --out results\`
`
}

const SKELETONS: Readonly<Record<BlockKind, Skeleton>> = { app: APP, partitioner: PARTITIONER, assembler: ASSEMBLER }
