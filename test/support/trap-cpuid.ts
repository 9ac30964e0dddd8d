import { readFile, writeFile } from 'node:fs/promises'
import { exec } from '../upgrade/releases.ts'

const CPUID = 0xa20f
/** `hlt; nop`, which has the same length, and faults outside the kernel. */
const TRAP = 0x90f4

/** Replaces each CPUID instruction of a library by a trap that older-cpu.c answers. */
export async function trapCpuid(library: string): Promise<void> {
  const listing = 'objdump --disassemble --file-offsets --no-show-raw-insn "$0" | grep -P "File Offset.*:$|\\tcpuid"'
  const { stdout } = await exec('sh', ['-c', listing, library], { maxBuffer: Infinity })
  const bytes = await readFile(library)
  let shift = 0
  for (const line of stdout.trim().split('\n')) {
    const address = parseInt(line, 16)
    const [, fileOffset] = /File Offset: (\w+)/.exec(line) ?? []
    if (fileOffset !== undefined) shift = Number(fileOffset) - address
    else if (bytes.readUInt16LE(address + shift) === CPUID) bytes.writeUInt16LE(TRAP, address + shift)
    else throw new Error(`${library} has no CPUID at ${line}`)
  }
  await writeFile(library, bytes)
}
