import { join } from 'node:path'
import { type Static, Type } from '@sinclair/typebox'
import { Value } from '@sinclair/typebox/value'
import { entriesOrNone, inGpuRoot, textOrEmpty } from './host-files.ts'
import { orUndefined } from '../../../util/fallible.ts'

// The Container Device Interface (CDI): files in which a vendor lists what a container needs to use a device.

/** Generated specifications take precedence over static ones. */
const DIRECTORIES = ['/var/run/cdi', '/etc/cdi']

const Path = Type.String({ pattern: '^/[^\\u0000]*$' })
const Edits = Type.Object({
  deviceNodes: Type.Optional(Type.Array(Type.Object({ path: Path, hostPath: Type.Optional(Path) }))),
  mounts: Type.Optional(Type.Array(Type.Object({ hostPath: Type.String(), containerPath: Path }))),
  hooks: Type.Optional(Type.Array(Type.Object({ args: Type.Optional(Type.Array(Type.String())) })))
})
const Spec = Type.Object({
  kind: Type.String(),
  devices: Type.Array(Type.Object({ name: Type.String(), containerEdits: Type.Optional(Edits) })),
  containerEdits: Type.Optional(Edits)
})

/** A device with its own edits and those that its file has for all devices. */
export interface CdiDevice extends Required<Static<typeof Edits>> {
  readonly name: string
}

/** The devices of a kind such as `nvidia.com/gpu`, by precedence. Invalid files are skipped, as engines do. */
export async function readCdiDevices(kind: string): Promise<CdiDevice[]> {
  const devices: CdiDevice[] = []
  for (const directory of DIRECTORIES.map(inGpuRoot)) {
    for (const file of await entriesOrNone(directory)) {
      const spec = /\.(json|yaml)$/.test(file) ? await readSpec(join(directory, file)) : undefined
      if (spec?.kind !== kind) continue
      for (const { name, containerEdits } of spec.devices) {
        const edits = [spec.containerEdits, containerEdits]
        devices.push({
          name,
          deviceNodes: edits.flatMap(edit => edit?.deviceNodes ?? []),
          mounts: edits.flatMap(edit => edit?.mounts ?? []),
          hooks: edits.flatMap(edit => edit?.hooks ?? [])
        })
      }
    }
  }
  return devices
}

async function readSpec(path: string): Promise<Static<typeof Spec> | undefined> {
  const { default: yaml } = await import('yaml')
  const text = await textOrEmpty(path)
  // JSON is YAML, and this schema keeps a device name such as 0 a string
  const spec = orUndefined((): unknown => yaml.parse(text, { schema: 'failsafe', logLevel: 'error' }))
  return Value.Check(Spec, spec) ? spec : undefined
}
