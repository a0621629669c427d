import { useSignal } from '@preact/signals'
import { useLayoutEffect, useRef } from 'preact/hooks'
import type { ReportAction } from '../../../cluster/api/index.ts'
import { shell, shellQuote } from '../../../base/tools/format.ts'
import { type AgentError, request } from '../drivers/agent.ts'
import { restarts, startRestart } from '../drivers/restarts.ts'
import { isLive, mayAct } from '../state.ts'
import { toFullSentence } from '../formatting.ts'
import { Command, Text } from './text.tsx'

interface Props extends ReportAction {
  /**
   * If true, the operator must enter a reason before the action runs. If the agent then refuses the
   * action as unsafe, the operator can force it by entering a reason a second time.
   */
  readonly takesReason?: boolean
}

/** Shows a button for an action, and the equivalent CLI command. Viewers see only the command. */
export function Action({ label, command = '', method, path, takesReason = false }: Props) {
  const state = useSignal<{ path?: string; text?: string; status?: number; isAsking?: boolean }>({})
  // Remember which action is running by storing its API path, because this component may be rendered
  // with a different action before the response arrives.
  const running = useSignal('')
  const button = useRef<HTMLButtonElement>(null)
  if (!isLive.value) return null
  const { text, status, isAsking } = state.value.path === path ? state.value : {}
  const isRefused = takesReason && status === 409
  const run = async (reason = '') => {
    if (running.value === path) return
    running.value = path
    const query = `${isRefused ? '&force=1' : ''}${reason && `&reason=${encodeURIComponent(reason)}`}`
    button.current?.focus()
    state.value = await request(path + query, { method }).then(
      () => ({ path }),
      ({ message, status }: AgentError) => ({ path, text: message, status }),
    )
    if (running.value === path) running.value = ''
  }
  const isOpen = isAsking === true || isRefused
  return (
    <div class="action">
      {mayAct.value ? (
        <button
          type="button"
          ref={button}
          aria-disabled={running.value === path}
          onClick={() => (takesReason ? (state.value = { path, isAsking: !isOpen }) : void run())}
        >
          {isOpen ? 'Cancel' : takesReason ? `${label}…` : label}
        </button>
      ) : (
        <small>{label}</small>
      )}
      {command !== '' && <Command text={command} />}
      <p role="status" class={status === undefined ? '' : 'look'}>
        <Text text={toFullSentence(text ?? '')} />
      </p>
      {isOpen && (
        <Form
          key={isRefused}
          label={isRefused ? `${label} anyway` : label}
          command={isRefused ? `${command} --force` : command}
          needsReason={isRefused}
          run={reason => void run(reason)}
        />
      )}
    </div>
  )
}

interface RestartProps {
  /** Identifies the restart. It must stay the same while the service's instances are replaced. */
  readonly id: string
  readonly node: string
  /** Undefined while it is unknown which of the host's services the card shows. */
  readonly service: string | undefined
}

/** Shows the Restart button, which stays locked until the restart has ended, and the restart's progress. */
export function RestartAction({ id, node, service }: RestartProps) {
  const { state, text = '', service: restarted } = restarts.value.get(id) ?? {}
  const name = service ?? restarted
  // Keep the row free, so that the button doesn't appear where the user is aiming at the next one.
  if (name === undefined) return <div class="action reserved" />
  return (
    <div class="action">
      {mayAct.value ? (
        <button
          type="button"
          aria-disabled={state === 'running'}
          onClick={() => void startRestart(id, { service: name, node })}
        >
          Restart
        </button>
      ) : (
        <small>Restart</small>
      )}
      <Command text={shell`muster restart ${name} --on ${node}`} />
      <p role="status" class={state === 'failed' ? 'look' : ''}>
        <Text text={toFullSentence(text)} />
      </p>
    </div>
  )
}

interface FormProps {
  readonly label: string
  readonly command: string
  readonly needsReason: boolean
  readonly run: (reason: string) => void
}

/**
 * The form that confirms an action. To force a refused action, the operator must type a reason again,
 * so that pressing Enter twice can't force it by accident.
 */
function Form({ label, command, needsReason, run }: FormProps) {
  const typed = useSignal('')
  const input = useRef<HTMLInputElement>(null)
  useLayoutEffect(() => input.current?.focus(), [])
  const submit = (event: Event) => {
    event.preventDefault()
    run(typed.value.trim())
  }
  return (
    <form onSubmit={submit}>
      <label>
        {needsReason ? 'To continue anyway, give a reason' : 'Reason, for the event log'}
        <input
          ref={input}
          required={needsReason}
          pattern=".*\S.*"
          maxLength={200}
          onInput={event => (typed.value = event.currentTarget.value)}
        />
      </label>
      <button type="submit">{label}</button>
      {(typed.value || needsReason) && (
        <Command text={`${command} --reason ${typed.value ? shellQuote(typed.value) : '…'}`} />
      )}
    </form>
  )
}
