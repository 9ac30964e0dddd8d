import { endianness } from 'node:os'
import { EPSILON } from './survey.ts'

/** How the elements of a binary array are read. */
export interface ElementType {
  readonly bytes: number
  /** set for floating-point types; all others must be identical */
  readonly read?: (view: DataView, at: number) => number
  /** set where a typed array can convert a whole block, which is several times as fast */
  readonly typed?: typeof Float32Array | typeof Float64Array | undefined
  readonly epsilon: number
  readonly show: (bytes: Buffer) => string
}

const scratch = new DataView(new ArrayBuffer(4))

function float16(half: number): number {
  const [exponent, fraction] = [(half >> 10) & 0x1f, half & 0x3ff]
  const sign = half >> 15 === 0 ? 1 : -1
  if (exponent === 0x1f) return fraction === 0 ? sign * Infinity : Number.NaN
  return (sign * (exponent === 0 ? 2 * fraction : (0x400 + fraction) * (1 << exponent))) / 0x2000000
}

function bfloat16(half: number): number {
  scratch.setUint32(0, half << 16)
  return scratch.getFloat32(0)
}

function floatReader(name: string, isLittleEndian: boolean): ElementType['read'] {
  if (name === 'f8') return (view, at) => view.getFloat64(at, isLittleEndian)
  if (name === 'f4') return (view, at) => view.getFloat32(at, isLittleEndian)
  if (name === 'f2') return (view, at) => float16(view.getUint16(at, isLittleEndian))
  if (name === 'bf2') return (view, at) => bfloat16(view.getUint16(at, isLittleEndian))
  return undefined
}

/** @param kind numpy's letter, or "bf" for bfloat16 */
export function elementType(kind: string, bytes: number, isLittleEndian = true): ElementType {
  const read = floatReader(`${kind}${bytes}`, isLittleEndian)
  const show = (element: Buffer): string => {
    if (read !== undefined) {
      const value = read(new DataView(element.buffer, element.byteOffset, bytes), 0)
      return String(bytes === 8 ? value : Number(value.toPrecision(9)))
    }
    if (!['i', 'u', 'b'].includes(kind)) return element.toString('hex')
    const unsigned = BigInt(`0x${(isLittleEndian ? Buffer.from(element).reverse() : element).toString('hex')}`)
    return String(kind === 'i' ? BigInt.asIntN(8 * bytes, unsigned) : unsigned)
  }
  const ofTwoBytes = kind === 'bf' ? EPSILON.bfloat : EPSILON.half
  const isNative = kind === 'f' && isLittleEndian === (endianness() === 'LE')
  const typed = isNative ? { 4: Float32Array, 8: Float64Array }[bytes] : undefined
  return { bytes, read, typed, show, epsilon: bytes === 8 ? EPSILON.double : bytes === 4 ? EPSILON.single : ofTwoBytes }
}
