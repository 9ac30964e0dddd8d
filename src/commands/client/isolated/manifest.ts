import { hash } from 'node:crypto'
import { basename, resolve } from 'node:path'
import { localImageName } from '../../../runtime/images/recipes/recipe.ts'
import type { Manifest } from '../../../model/block.ts'
import { commandText } from '../template/replacement.ts'
import { allowsUntrustedWorkers } from '../exposure-checks.ts'
import { type CommandRequest, type CommandRunOptions, hasCheckpoints } from '../types.ts'

type Request = CommandRunOptions & Pick<CommandRequest, 'cwd' | 'template' | 'commands'>

const MAX_PROGRAMS = 32

export function mapManifest(request: Request): Manifest {
  const { template, commands, network = false, cores, memoryGiB, gpus = 0 } = request
  const [program = ''] = (template.words[0] ?? '').trim().split(/\s+/)
  // The first word of an argument vector is certainly needed, and the worker's sandbox shows only what is declared.
  const programs = [...new Set(commands.map(({ words }) => words[0] ?? ''))].filter(word => /^[\w.+-]+$/.test(word))
  const image = imageOf(request)
  return {
    name: `map-${(basename(program) || 'command').replaceAll(/[^\w-]+/g, '-').slice(0, 50)}`,
    version: '1.0',
    type: 'app',
    description: commandText(template.words).slice(0, 4096).toWellFormed(),
    entrypoint: 'main.sh',
    platform: image === undefined ? 'host' : 'docker',
    platform_config: {
      ...(image === undefined ? { programs: programs.slice(0, MAX_PROGRAMS) } : { container: image.name }),
      ...(network === false ? {} : { network: 'egress' }),
      ...(hasCheckpoints(request) ? { checkpoint: checkpointConfig(request.checkpointIntervalS) } : {})
    },
    device_requirements: { min_cpu: cores, min_memory: memoryGiB, ...(gpus === 0 ? {} : { gpu: gpus }) },
    determinism: comparesResults(request) ? (gpus === 0 ? 'bitwise' : 'class') : 'none',
    runs_commands: true
  }
}

export function comparesResults(request: CommandRunOptions): boolean {
  return allowsUntrustedWorkers(request) && request.determinism !== 'none'
}

function checkpointConfig(intervalS: number | undefined): true | { interval: number } {
  return intervalS === undefined || { interval: Math.min(86_400, Math.max(1, intervalS)) }
}

/** `image` is a name, or a directory with a recipe. No image name begins like a path. */
export function imageOf({ cwd, image }: Request): { readonly name: string; readonly recipeDir?: string } | undefined {
  if (image === undefined) return undefined
  if (!/^\.{0,2}\/|^\.{1,2}$/.test(image)) return { name: image }
  const recipeDir = resolve(cwd, image)
  const name = basename(recipeDir).replaceAll(/^\W+|\W+$/g, '') || 'map'
  // Another directory may have the same name.
  return { name: localImageName(`${name}-${hash('sha256', recipeDir).slice(0, 8)}`), recipeDir }
}
