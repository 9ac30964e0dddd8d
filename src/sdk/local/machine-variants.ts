import type { Manifest } from '../../model/block.ts'
import type { Task } from '../../model/task.ts'

/** Makes this machine compute like another. */
export type MachineVariant = Pick<Task, 'cpus' | 'env'>

const NUMPY_AVX512 = 'X86_V4 AVX512F AVX512CD AVX512_SKX AVX512_CLX AVX512_CNL AVX512_ICL AVX512_SPR'

const WITHOUT_AVX512 = {
  OPENBLAS_CORETYPE: 'Haswell',
  NPY_DISABLE_CPU_FEATURES: NUMPY_AVX512,
  MKL_ENABLE_INSTRUCTIONS: 'AVX2',
  ONEDNN_MAX_CPU_ISA: 'AVX2',
  ATEN_CPU_CAPABILITY: 'avx2',
  CT2_FORCE_CPU_ISA: 'AVX2'
}

const WITHOUT_AVX = {
  OPENBLAS_CORETYPE: 'Nehalem',
  NPY_DISABLE_CPU_FEATURES: `${NUMPY_AVX512} X86_V3 AVX2 FMA3`,
  MKL_ENABLE_INSTRUCTIONS: 'SSE4_2',
  ONEDNN_MAX_CPU_ISA: 'SSE41',
  ATEN_CPU_CAPABILITY: 'default',
  CT2_FORCE_CPU_ISA: 'GENERIC',
  GLIBC_TUNABLES: 'glibc.cpu.hwcaps=-AVX2,-FMA,-FMA4,-AVX'
}

/** Other numbers of CPUs, and the kernels that numeric libraries choose on older ones. WebAssembly has neither. */
export function machineVariants({ platform, device_requirements: needs }: Manifest): readonly MachineVariant[] {
  if (platform !== 'docker' && platform !== 'host') return []
  const cpus = Math.max(1, Math.ceil(needs.min_cpu ?? 1))
  if (process.arch !== 'x64') return [{ cpus, env: { OPENBLAS_CORETYPE: 'ARMV8' } }]
  return [{ env: WITHOUT_AVX512 }, { cpus, env: WITHOUT_AVX }]
}
