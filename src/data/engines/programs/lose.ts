import { type Lose, lossHandler } from '../losses.ts'
import { paramsOf, warn } from './program.ts'

/** Handles a loss of values as the parameters of the running engine say. */
export const lose: Lose = (loss, remedy, setting) => {
  const kind = process.env['PARTITIONER_PARAMS'] === undefined ? 'ASSEMBLER' : 'PARTITIONER'
  lossHandler(paramsOf(kind), warn)(loss, remedy, setting)
}
