// What the task runner needs for the platforms host and docker. A browser has neither: see native-tasks.browser.ts.
export { createTaskState } from './checkpoints/directory-state.ts'
export { WarmPool } from './warm/warm-pool.ts'
