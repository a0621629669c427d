import { createAgentCommand } from './agent.ts'

export const command = createAgentCommand('muster up', true)
