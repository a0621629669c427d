/**
 * Stores the muted faults in this browser only. So a mute affects neither the command `notify` nor other
 * users.
 */
import { mutes, nowMs } from '../state.ts'
import { DAY_MS } from '../words.ts'

const STORED = 'muster-mutes'
const MUTES_MAX = 50

/** Reads the mutes now, and whenever another tab changes them. */
export function followMutes(): void {
  const read = () =>
    (mutes.value = JSON.parse(localStorage.getItem(STORED) ?? '{}') as typeof mutes.value)
  addEventListener('storage', read)
  read()
}

/** Mutes a fault for a day. With `isOn` false, unmutes the fault. */
export function setMute(title: string, isOn: boolean): void {
  const others = Object.entries(mutes.value).filter(([other]) => other !== title)
  const all = isOn ? [...others, [title, nowMs.value + DAY_MS] as const] : others
  mutes.value = Object.fromEntries(all.slice(-MUTES_MAX))
  localStorage.setItem(STORED, JSON.stringify(mutes.value))
}
