import type { CommandService } from '../commands/service/command-service.ts'
import type { Service } from '../service/service.ts'

/** Everything that a coordinator's API serves. */
export interface NodeService extends Service {
  readonly commands: CommandService
}
