#!/bin/sh
# sh test/package/deploy.sh [code] [image]        (npm run test:slow -- deploy)
# sh test/package/deploy.sh -- COMMAND…
# sh test/package/deploy.sh --as-root COMMAND…      runs the command as root in the repository, and builds no images
#
# Boots the bare Debian 12 hosts lb-1, web-1 and web-2 behind a bastion host. They have only sshd and a user with sudo.
# An unprivileged user then runs test/package/deploy/scenarios.sh, or the given command. Requires root.
# Use `-- sleep 1h` to keep the machines running for manual testing. Set DOWNLOADS to any extra packages that apt should
# be able to install on them.
set -eu
cd "$(dirname "$0")/../.."

script=test:slow
downloads="openssh-server sudo docker.io nodejs gunicorn python3-django python3-psycopg2 postgresql ${DOWNLOADS:-}"
export BOOT_CONTAINERS=yes
node scripts/runtimes.mjs
. test/booted/site.sh

say 'booting four machines'
boot lb-1 10.0.0.1
boot web-1 10.0.0.2
boot web-2 10.0.0.3
boot bastion 10.0.0.5
start_authority lb-1 web-1
publish_roots

# The "laptop" is an extra user account on this machine. `$laptop COMMAND` runs a command as that user, and also works
# from another terminal.
home=$SITE_FILES/home laptop=$SITE_FILES/laptop
{ echo "ada:x:4321:4321::$home:/bin/sh" && cat /etc/passwd; } >"$SITE_FILES/passwd"
mount --bind "$SITE_FILES/passwd" /etc/passwd
mkdir -p "$home/.ssh" "$home/.cache/muster" "$home/muster"
cp "$SITE_NODE" "$home/.cache/muster"
cp node_modules/.cache/runtimes/* "$home/.cache/muster" # may include the same Node
cp -r bin dist packaging examples package.json test/package/deploy test/harness/shop-app.cjs "$home/muster"
ssh-keygen -q -t ed25519 -N '' -f "$home/.ssh/id_ed25519"
printf '[user]\nname = Ada\nemail = ada@example.org\n[init]\ndefaultBranch = main\n' >"$home/.gitconfig"
cat >"$home/.ssh/config" <<'END'
User admin
StrictHostKeyChecking accept-new
LogLevel ERROR
Host bastion
  HostName 10.0.0.5
Host lb-1
  HostName 10.0.0.1
Host web-1
  HostName 10.0.0.2
Host web-2
  HostName 10.0.0.3
Host * !bastion
  ProxyJump bastion
END
chown -R 4321:4321 "$home"
mark="sleep $(date +%s%N)"
# shellcheck disable=SC2086 # two words
setsid -f $mark
cat >"$laptop" <<END
#!/bin/sh
exec nsenter -t "\$(pgrep -fx '$mark')" -m -n -p -S 4321 -G 4321 env -i -C $home HOME=$home TERM="\${TERM:-dumb}" \\
  PATH="$home/muster/bin:$PATH" DOCKER_HOST=ssh://bastion NODE_EXTRA_CA_CERTS=$SITE_FILES/root.crt \\
  CURL_CA_BUNDLE=$SITE_FILES/root.crt sh -c "\$1"
END
chmod +x "$laptop"

# The bastion also runs the Docker daemon that the laptop uses. The hosts accept logins only from the bastion.
jobs=
for machine in lb-1 web-1 web-2 bastion; do
  case $machine in bastion) packages=docker.io from=10.0.0.100 ;; *) packages='' from=10.0.0.5 ;; esac
  "$on" $machine "set -e; echo 127.0.1.1 $machine >>/etc/hosts
    mkdir /var/lib/docker; mount -t tmpfs tmpfs /var/lib/docker # Docker's overlay cannot be on the machine's overlay
    apt-get install -qq -y --no-install-recommends openssh-server sudo $packages >log 2>&1 || { cat log; exit 1; }
    groupadd -f docker; useradd -m ${packages:+-G docker} admin; echo 'admin ALL=NOPASSWD: ALL' >/etc/sudoers.d/admin
    mkdir ~admin/.ssh; echo 'from=\"$from\" $(cat "$home/.ssh/id_ed25519.pub")' >~admin/.ssh/authorized_keys" &
  jobs="$jobs $!"
done
for job in $jobs; do wait "$job"; done
# With this tmpfs, web-1 can mount writable layers. The other hosts fall back to making copies.
"$on" web-1 'mkdir /var/lib/muster && mount -t tmpfs -o mode=755 tmpfs /var/lib/muster'

if [ "${1:-}" = --as-root ]; then
  shift
  "$@"
  exit
fi

# Builds an image from a Debian package, and imports it into the Docker daemon that the laptop uses.
make_image() { # make_image NAME PACKAGE OPTIONS
  sh test/package/deploy/make-image.sh "$2" | "$on" bastion "docker import ${3:-} - $1 >/dev/null"
}
make_image node:18 nodejs
make_image postgres:15 postgresql "$(cat test/package/deploy/postgres.options)"

open_ledger "$home/executed" # the applications record the ID of every POST here

say "the machines are ready. To type on the laptop from another terminal: $laptop 'COMMAND'"
if [ "${1:-}" = -- ]; then shift; else set -- sh muster/deploy/scenarios.sh "$@"; fi
"$laptop" "$*"
