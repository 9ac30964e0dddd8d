import { readFile } from 'node:fs/promises'

// Spoken language detection with OpenAI's Whisper. The part "languages" provides the model and runtime.

/** The model's sample rate in Hz. */
export const WHISPER_SAMPLE_RATE = 16_000
/** The model's input length in seconds. */
export const WHISPER_WINDOW_SECONDS = 30

// spectrogram parameters that the model was trained with: 100 frames per second
const WINDOW = 400
const HOP_LENGTH = 160
const FRAMES = (WHISPER_WINDOW_SECONDS * WHISPER_SAMPLE_RATE) / HOP_LENGTH
const FREQUENCY_BINS = WINDOW / 2 + 1
const BANDS = 80

/** The start-of-transcript token. */
const START = 50_258n

/** The subset of ONNX Runtime used here. Declared locally because it is an optional dependency. */
interface Runtime {
  readonly env: { readonly wasm: { numThreads: number; wasmBinary: Uint8Array } }
  readonly InferenceSession: { readonly create: (model: Uint8Array) => Promise<Session> }
  readonly Tensor: new (type: string, data: unknown, shape: readonly number[]) => Tensor
}
interface Session {
  readonly inputNames: readonly string[]
  readonly run: (inputs: Readonly<Record<string, Tensor>>) => Promise<Readonly<Record<string, Tensor>>>
}
interface Tensor {
  readonly data: Float32Array
}

export interface DetectedLanguage {
  /** such as "en" */
  readonly language: string
  /** 0 to 1 */
  readonly certainty: number
}

export class LanguageDetector {
  readonly #runtime: Runtime
  readonly #encoder: Session
  readonly #decoder: Session
  readonly #languages: readonly (readonly [string, number])[]

  private constructor(runtime: Runtime, encoder: Session, decoder: Session, languages: Record<string, number>) {
    this.#runtime = runtime
    this.#encoder = encoder
    this.#decoder = decoder
    this.#languages = Object.entries(languages)
  }

  /** @param part directory of the installed part */
  static async open(part: URL): Promise<LanguageDetector> {
    const read = async (file: string): Promise<Buffer> => await readFile(new URL(file, part))
    const runtime = (await import(
      new URL('node_modules/onnxruntime-web/dist/ort.wasm.bundle.min.mjs', part).href
    )) as Runtime
    runtime.env.wasm.numThreads = 1
    runtime.env.wasm.wasmBinary = await read('node_modules/onnxruntime-web/dist/ort-wasm-simd-threaded.wasm')
    const settings = await read('model/generation_config.json')
    const { lang_to_id: languages } = JSON.parse(String(settings)) as { lang_to_id: Record<string, number> }
    const encoder = await runtime.InferenceSession.create(await read('model/onnx/encoder_model_quantized.onnx'))
    const decoder = await runtime.InferenceSession.create(await read('model/onnx/decoder_model_merged_quantized.onnx'))
    return new LanguageDetector(runtime, encoder, decoder, languages)
  }

  /** Detects the language of up to 30 s of audio. */
  async detect(samples: Float32Array): Promise<DetectedLanguage> {
    const { Tensor } = this.#runtime
    const features = new Tensor('float32', logMelSpectrogram(samples), [1, BANDS, FRAMES])
    const { last_hidden_state: encoded } = await this.#encoder.run({ input_features: features })
    const inputs: Record<string, Tensor> = {
      input_ids: new Tensor('int64', [START], [1, 1]),
      encoder_hidden_states: encoded as Tensor,
      use_cache_branch: new Tensor('bool', [false], [1])
    }
    // empty key-value cache
    for (const name of this.#decoder.inputNames)
      inputs[name] ??= new Tensor('float32', new Float32Array(0), [1, 6, 0, 64])
    const { data } = (await this.#decoder.run(inputs))['logits'] as Tensor
    const likely = this.#languages.map(([token, id]) => ({ token, weight: Math.exp(data[id] ?? -Infinity) }))
    const best = likely.reduce((a, b) => (b.weight > a.weight ? b : a))
    const all = likely.reduce((sum, { weight }) => sum + weight, 0)
    return { language: best.token.replace(/\W/g, ''), certainty: best.weight / all }
  }
}

/** Computes the 80-band log-mel spectrogram. */
function logMelSpectrogram(samples: Float32Array): Float32Array {
  const bands = new Float32Array(BANDS * FRAMES)
  const power = new Float32Array(FREQUENCY_BINS)
  let top = -Infinity
  for (let frame = 0; frame < FRAMES; frame++) {
    const start = frame * HOP_LENGTH - WINDOW / 2
    power.fill(0)
    if (start < samples.length)
      for (let bin = 0; bin < FREQUENCY_BINS; bin++) {
        let [real, imaginary] = [0, 0]
        for (let i = 0, at = bin * WINDOW; i < WINDOW; i++, at++) {
          const sample = samples[Math.abs(start + i)] ?? 0
          real += sample * (COSINES[at] as number)
          imaginary += sample * (SINES[at] as number)
        }
        power[bin] = real * real + imaginary * imaginary
      }
    for (const [band, filter] of FILTERS.entries()) {
      const energy = filter.reduce((sum, part, bin) => sum + part * (power[bin] as number), 0)
      const value = Math.log10(Math.max(1e-10, energy))
      bands[band * FRAMES + frame] = value
      top = Math.max(top, value)
    }
  }
  return bands.map(value => (Math.max(value, top - 8) + 4) / 4)
}

/** DFT basis with a Hann window. */
function dftBasis(shape: (angle: number) => number): Float32Array {
  return Float32Array.from({ length: FREQUENCY_BINS * WINDOW }, (_, at) => {
    const [bin, i] = [Math.floor(at / WINDOW), at % WINDOW]
    return (0.5 - 0.5 * Math.cos((2 * Math.PI * i) / WINDOW)) * shape((2 * Math.PI * bin * i) / WINDOW)
  })
}
const COSINES = dftBasis(Math.cos)
const SINES = dftBasis(Math.sin)

/** Mel filter bank: linear up to 1000 Hz, then logarithmic. */
const FILTERS = ((): readonly Float32Array[] => {
  const growth = Math.log(6.4) / 27
  const highest = 15 + Math.log(WHISPER_SAMPLE_RATE / 2 / 1000) / growth
  const edges = Array.from({ length: BANDS + 2 }, (_, i) => {
    const mel = (i * highest) / (BANDS + 1)
    return mel < 15 ? (mel * 200) / 3 : 1000 * Math.exp((mel - 15) * growth)
  })
  return Array.from({ length: BANDS }, (_, band) => {
    const [low = 0, middle = 0, high = 0] = edges.slice(band, band + 3)
    return Float32Array.from({ length: FREQUENCY_BINS }, (_, bin) => {
      const hertz = (bin * WHISPER_SAMPLE_RATE) / WINDOW
      const part = Math.min((hertz - low) / (middle - low), (high - hertz) / (high - middle))
      return (Math.max(0, part) * 2) / (high - low)
    })
  })
})()
