/** An ext4 file system that can lose its power, which drops everything that wasn't synced. Requires root. */
import { execFileSync } from 'node:child_process'
import { mkdirSync, rmSync } from 'node:fs'

/**
 * Calls EXT4_IOC_SHUTDOWN with NOLOGFLUSH, as xfstests does. That call stops whichever file system it is
 * given, so the program first checks that its descriptor is on a loop device with the test's own image.
 */
const SHUT_DOWN = `import fcntl, os, struct, sys
descriptor = os.open(sys.argv[1], os.O_RDONLY)
device = os.fstat(descriptor).st_dev
assert open(f'/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file').read().strip() == sys.argv[2]
fcntl.ioctl(descriptor, 0x8004587d, struct.pack('I', 2))`
/** Without these options, ext4 hides a missing fsync: it commits every 5 s, and flushes a file that replaces another. */
const OPTIONS = 'loop,commit=3600,noauto_da_alloc'

export class PowerDisk implements Disposable {
  readonly #directory: string
  readonly #prefix: string
  #boots = 0

  /** Mounts an empty disk at `directory`. Its images are stored at paths that begin with `prefix`. */
  constructor(directory: string, prefix: string) {
    this.#directory = directory
    this.#prefix = prefix
    mkdirSync(directory, { recursive: true })
    execFileSync('mkfs.ext4', [
      '-q',
      '-b',
      '4096',
      '-E',
      'lazy_itable_init=0,lazy_journal_init=0',
      this.#image,
      '1g',
    ])
    this.#mount()
  }

  /** From now on, nothing reaches the disk, and every access fails. */
  cutPower(): void {
    execFileSync('python3', ['-c', SHUT_DOWN, this.#directory, this.#image])
  }

  /** Mounts what was on the disk. That needs a copy, because other namespaces may still have the old mount. */
  boot(): void {
    const old = this.#image
    this[Symbol.dispose]()
    this.#boots++
    execFileSync('cp', ['--sparse=always', old, this.#image])
    rmSync(old)
    this.#mount()
  }

  [Symbol.dispose](): void {
    execFileSync('umount', ['--lazy', this.#directory])
  }

  get #image(): string {
    return `${this.#prefix}.${this.#boots}`
  }

  #mount(): void {
    execFileSync('mount', ['-o', OPTIONS, this.#image, this.#directory])
  }
}
