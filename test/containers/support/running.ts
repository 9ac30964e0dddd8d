import type Docker from 'dockerode'
import { vi } from 'vitest'
import type { ContainerEngine } from '../../../src/runtime/containers/engine.ts'

/** Waits for a matching container. A busy engine may list it only after its first output. */
export async function runningContainer(
  { api }: ContainerEngine,
  filters: Record<string, string[]>
): Promise<Docker.ContainerInspectInfo> {
  const listed = await vi.waitUntil(async () => (await api.listContainers({ filters }))[0])
  return await api.getContainer(listed.Id).inspect()
}
