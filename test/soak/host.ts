import { existsSync, readFileSync, renameSync, writeFileSync } from 'node:fs'
import { ADDRESS, Host as BootedHost } from '../booted/host.ts'
import { sh } from '../booted/shell.ts'
import type { HostState, Usage } from './history.ts'

/** A script that gives Muster a fake clock, whose offset is read from /etc/faketimerc. */
const FAKE_CLOCK = `apt-get install -qq -y --no-install-recommends libfaketime
ln -s /mnt/$(hostname).clock /etc/faketimerc
cat >/etc/systemd/system/muster.service.d/clock.conf <<END
[Service]
Environment=LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketimeMT.so.1)
Environment=FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_FORCE_MONOTONIC_FIX=0 FAKETIME_CACHE_DURATION=1 NO_FAKE_STAT=1
END`

/** A booted host, extended with the soak test's faults and checks. */
export class Host extends BootedHost {
  /** The host's IP address in the cluster. A tunnel address is known only after the first deploy. */
  get clusterIp(): string {
    const path = `${this.disk}/upper/etc/muster/tunnel.json`
    return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')).self.ip : this.ip
  }

  /** Shifts the clock of Muster's processes. @param offset in libfaketime's format, such as `-2h` */
  async setClock(offset: string): Promise<void> {
    writeFileSync(`${this.disk}.next`, `${offset}\n`)
    renameSync(`${this.disk}.next`, `${this.disk}.clock`)
    // HAProxy's workers run in a chroot, so they need their own copy of the file. The chroot exists
    // only on a running load balancer.
    await this.run(
      'cd /run/muster/chroot && install -Dm 644 /etc/faketimerc etc/next && mv etc/next etc/faketimerc',
    )
  }

  /** Installs the fake clock that `setClock` needs. Call it before the first deploy. */
  async fakeClock(): Promise<void> {
    await this.setClock('+0')
    await this.sh(FAKE_CLOCK)
  }

  /**
   * Freezes or thaws all of the host's processes through their cgroup, without sending them a signal.
   */
  setFrozen(isFrozen: boolean): void {
    const group = /^0::(\/[^/\n]+)/m.exec(readFileSync(`/proc/${this.pid}/cgroup`, 'utf8'))?.[1]
    const top = existsSync('/sys/fs/cgroup/unified') ? '/sys/fs/cgroup/unified' : '/sys/fs/cgroup'
    writeFileSync(`${top}${group}/cgroup.freeze`, isFrozen ? '1' : '0')
  }

  async usage(): Promise<Usage> {
    const output =
      await this.sh(`cd /proc/$(systemctl show -P MainPID muster); grep VmRSS status; ls fd | wc -l
      du -smc --exclude '*.log' --exclude '*.events' /var/lib/muster /run/muster /tmp /var/tmp | tail -n 1`)
    const [kib = 0, descriptors = 0, diskMib = 0] = (output.match(/\d+/g) ?? []).map(Number)
    return { host: this.name, memoryMib: Math.round(kib / 1024), descriptors, diskMib }
  }

  /** Lists the processes of the applications. */
  async replicas() {
    const lines =
      await this.sh(`for pid in $(grep -lzx /mnt/node /proc/[0-9]*/cmdline 2>/dev/null | cut -d / -f 3); do
      echo $pid $(tr '\\0' ' ' </proc/$pid/cmdline) $(cat /proc/$pid/cwd/version); done`)
    return [...lines.matchAll(/^(\d+) \/mnt\/node app.cjs (\w+) (\w+) ?(.*)$/gm)].map(
      ([, pid, application = '', service = '', version = '']) => ({
        pid: Number(pid),
        application,
        service,
        version,
      }),
    )
  }

  async state(): Promise<HostState> {
    const doctor = await this.run('muster doctor')
    const inventory =
      await this.sh(`for process in $(grep -lE '/muster.(service|slice)' /proc/[0-9]*/cgroup 2>/dev/null); do
      grep -qs /docker- $process || grep -qs 'app.cjs\\|check-haproxy' \${process%/*}/cmdline || cat \${process%/*}/comm; done
      [ ! -S /run/docker.sock ] || docker ps --format 'a container'
      nft list tables; find /tmp /var/tmp -mindepth 1 -maxdepth 1 ! -name '.*' ! -name 'systemd-*'`)
    return {
      name: this.name,
      holdsAddress: (await sh(`ip -n ${this.name} addr show eth0 to ${ADDRESS}`)) !== '',
      replicas: await this.replicas(),
      doctor: doctor.status === 0 ? undefined : doctor.output,
      inventory: inventory.split('\n'),
    }
  }
}
