import type Docker from 'dockerode'
import { vi } from 'vitest'
import type { ContainerEngine } from '../../../src/runtime/containers/engine.ts'

/** The running container that fits the filters. A busy engine lists it only some time after its first output. */
export async function runningContainer(
  { api }: ContainerEngine,
  filters: Record<string, string[]>
): Promise<Docker.ContainerInspectInfo> {
  const listed = await vi.waitUntil(async () => (await api.listContainers({ filters }))[0], 30_000)
  return await api.getContainer(listed.Id).inspect()
}
