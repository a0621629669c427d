import { useSignal } from '@preact/signals'
import { useEffect, useRef } from 'preact/hooks'
import type { ReportAction } from '../../api/index.ts'
import { type AgentError, request } from '../drivers/agent.ts'
import { isLive, mayAct } from '../state.ts'
import { quoted, sentence } from '../words.ts'
import { Command } from './text.tsx'

interface Props extends ReportAction {
  /** The message after a success. Needed only if the page does not show the result. */
  readonly done?: string
  /** If a guard refuses, the operator can give a reason and go on. */
  readonly canForce?: boolean
}

/** A button with its command. Viewers see only the command. */
export function Action({ label, command, method, path, done = '', canForce = false }: Props) {
  const outcome = useSignal<{ path: string; text: string; status?: number } | undefined>(undefined)
  const isBusy = useSignal(false)
  const button = useRef<HTMLButtonElement>(null)
  const run = async (forceQuery = '') => {
    if (isBusy.value) return
    isBusy.value = true
    outcome.value = await request(path + forceQuery, { method }).then(
      () => ({ path, text: done }),
      ({ message, status }: AgentError) => ({ path, text: sentence(message), status }),
    )
    isBusy.value = false
    if (forceQuery !== '') button.current?.focus()
  }
  if (!isLive.value) return null
  const { text, status } = outcome.value?.path === path ? outcome.value : {}
  return (
    <div class="action">
      {mayAct.value ? (
        <button type="button" ref={button} aria-disabled={isBusy.value} onClick={() => void run()}>
          {label}
        </button>
      ) : (
        <small>{label}</small>
      )}
      <Command text={command} />
      <p role="status" class={status === undefined ? '' : 'look'}>
        {text}
      </p>
      {canForce && status === 409 && (
        <Force
          command={command}
          run={reason => void run(`&force=1&reason=${encodeURIComponent(reason)}`)}
        />
      )}
    </div>
  )
}

function Force({ command, run }: { command: string; run: (reason: string) => void }) {
  const reason = useSignal('')
  const input = useRef<HTMLInputElement>(null)
  useEffect(() => input.current?.focus(), [])
  const submit = (event: Event) => {
    event.preventDefault()
    run(reason.value.trim())
  }
  return (
    <form onSubmit={submit}>
      <label>
        To go on all the same, give a reason
        <input
          ref={input}
          required
          pattern=".*\S.*"
          maxLength={200}
          onInput={event => (reason.value = event.currentTarget.value)}
        />
      </label>
      <button type="submit">Drain anyway</button>
      <Command text={`${command} --force --reason ${reason.value ? quoted(reason.value) : '…'}`} />
    </form>
  )
}
