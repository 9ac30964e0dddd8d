import { chmodSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { vi } from 'vitest'
import { probeGpus } from '../../src/runtime/hardware/gpus/probe.ts'
import type { GpuAccess } from '../../src/model/gpu.ts'
import type { Gpu } from '../../src/model/machine.ts'

export function gpuAccess(index: number): GpuAccess {
  return { vendor: 'nvidia', id: `GPU-${index}`, index, nodes: [], driverFiles: { 'lib/libcuda.so.1': '/libcuda' } }
}

/** Prints the selection, each GPU node that can be read with its minor number, and the driver on the search path. */
export const SHOW_GPUS = `
for node in /dev/nvidia[0-9]; do head -c 1 $node >/dev/null 2>&1 && nodes="$nodes $(stat -c %n=%T $node)"; done
echo "[$CUDA_VISIBLE_DEVICES]$nodes" $(cat "\${LD_LIBRARY_PATH%%:*}/libcuda.so.1" 2>/dev/null)
`

/**
 * The files of a machine with an A100 and a T4, in NVIDIA's formats. Minor numbers are the reverse of indexes: the
 * A100 is /dev/nvidia1, played by /dev/zero (1:5), and the T4 is /dev/nvidia0, played by /dev/full (1:7).
 */
export class StandInGpus {
  readonly root: string

  constructor(root: string) {
    this.root = root
    this.#program(
      'bin/nvidia-smi',
      'NVIDIA A100-SXM4-40GB, 40960, 550.54.15, GPU-aaaa1111-0000, 00000000:3B:00.0, Disabled',
      'Tesla T4, 15360, 550.54.15, GPU-bbbb2222-0000, 00000000:AF:00.0, [N/A]'
    )
    this.#program('bin/nvidia-modprobe')
    this.#program(
      'sbin/ldconfig',
      `\tlibcudart.so.12 (libc6,x86-64) => ${root}/linked/other`,
      `\tlibcuda.so.1 (libc6) => ${root}/linked/other`,
      `\tlibcuda.so.1 (libc6,x86-64) => ${root}/linked/libcuda.so.1`
    )
    this.write('linked/other', 'other')
    this.write('linked/libcuda.so.1', 'linked-driver')
    this.write('lib/libcuda.so.550.54.15', 'cdi-driver')
    this.link('lib/libcuda.so.1', 'libcuda.so.550.54.15')
    for (const [minor, bus] of ['af', '3b'].entries())
      this.write(`proc/driver/nvidia/gpus/0000:${bus}:00.0/information`, `IRQ: \t\t 63\nDevice Minor: \t ${minor}\n`)
    const nodes = { nvidia0: 'full', nvidia1: 'zero', nvidiactl: 'null', 'nvidia-uvm': 'urandom' }
    for (const [name, device] of Object.entries(nodes)) this.link(`dev/${name}`, `/dev/${device}`)
    this.write('etc/cdi/nvidia.yaml', specification(root))
  }

  write(path: string, content: string | Uint8Array): void {
    writeFileSync(this.#place(path), content)
    chmodSync(join(this.root, path), 0o755)
  }

  link(path: string, target: string): void {
    symlinkSync(target, this.#place(path))
  }

  async probe(env: Readonly<Record<string, string>> = {}): Promise<Gpu[]> {
    const unset = { CUDA_VISIBLE_DEVICES: undefined, ROCR_VISIBLE_DEVICES: undefined }
    const own = { NIGHTSHIFT_GPU_ROOT: this.root, PATH: `${this.root}/bin:/usr/bin:/bin` }
    for (const [name, value] of Object.entries({ ...unset, ...own, ...env })) vi.stubEnv(name, value)
    return await probeGpus().finally(() => vi.unstubAllEnvs())
  }

  #program(path: string, ...lines: readonly string[]): void {
    this.write(path, `#!/bin/sh\necho '${lines.join('\n')}'\n`)
  }

  #place(path: string): string {
    const file = join(this.root, path)
    mkdirSync(dirname(file), { recursive: true })
    for (let dir = dirname(file); dir.startsWith(this.root); dir = dirname(dir)) chmodSync(dir, 0o755)
    return file
  }
}

function specification(root: string): string {
  return `---
cdiVersion: 0.5.0
kind: nvidia.com/gpu
devices:
- name: all
  containerEdits:
    deviceNodes:
    - path: /dev/nvidia0
    - path: /dev/nvidia1
- name: GPU-aaaa1111-0000
  containerEdits:
    deviceNodes:
    - path: /dev/nvidia1
      major: 195
    - path: /dev/dri/card1
- name: "1"
  containerEdits:
    deviceNodes:
    - path: /dev/nvidia0
containerEdits:
  env:
  - NVIDIA_VISIBLE_DEVICES=void
  deviceNodes:
  - path: /dev/nvidia-uvm
  - path: /dev/nvidiactl
  hooks:
  - hookName: createContainer
    path: /usr/bin/nvidia-cdi-hook
    args: [nvidia-cdi-hook, create-symlinks, --link, "libcuda.so.1::/usr/lib64/libcuda.so"]
  mounts:
  - containerPath: /run/nvidia-persistenced/socket
    hostPath: ${root}/run/socket
  - containerPath: /usr/bin/nvidia-smi
    hostPath: ${root}/bin/nvidia-smi
  - containerPath: /usr/lib64/libcuda.so.550.54.15
    hostPath: ${root}/lib/libcuda.so.550.54.15
    options: [ro, nosuid, nodev, bind]
`
}
