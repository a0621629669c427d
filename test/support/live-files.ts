/** The files of a volume while they are copied, with or without a program that writes to them. */
import { onTestFinished } from 'vitest'
import type { AppDirectory, LiveFiles } from '../../src/host/volumes/index.ts'
import { startFreezableProgram } from '../harness/freezable-program.ts'

/** Returns the files of a volume that nothing writes to. */
export function idleFiles(directory: AppDirectory): LiveFiles {
  return { directories: { '.': directory }, freeze: () => Promise.reject(new Error('needless freeze')) }
}

/** Starts a Python program that runs until the test ends. */
export async function startWriter(applicationFolder: string, cwd: string, program: string) {
  const writer = await startFreezableProgram(applicationFolder, cwd, program)
  onTestFinished(() => writer[Symbol.asyncDispose]())
  return writer
}
