import { BaseSequencer, type TestSpecification } from 'vitest/node'

/** Short files that take minutes. Without earlier times, vitest would start them last and end on one busy core. */
const STARTED_FIRST = ['test/last-release/scripts.slow.test.ts', 'test/upgrade/running-lab.slow.test.ts']

export class LongFilesFirst extends BaseSequencer {
  override async sort(files: TestSpecification[]): Promise<TestSpecification[]> {
    const sorted = await super.sort(files)
    const isFirst = ({ moduleId }: TestSpecification): boolean => STARTED_FIRST.some(file => moduleId.endsWith(file))
    return [...sorted.filter(isFirst), ...sorted.filter(file => !isFirst(file))]
  }
}
