import { agentCommand } from './agent.ts'

export const command = agentCommand('muster up', 'muster.yaml')
