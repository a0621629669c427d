#!/bin/sh
# sh scenarios.sh [code] [image]        test/package/deploy.sh runs this on its laptop
#
# Deploys each application, and changes it under load. Fails if a page's script got a 404, or if a request was lost or
# executed twice (except while deploying the version that responds with 500). The laptop is on the same network as the
# hosts, so it also plays an untrusted neighbor.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
export SECRET=first-secret DB_PASSWORD=password-of-db

fail() {
  for host in lb-1 web-1; do ssh $host 'sudo muster status; sudo journalctl -q -o short-precise -n 25 -u muster | grep -v GET' || :; done
  echo "muster: $*" >&2 && exit 1
}
commit() { echo "$1" >version && git add . && git commit -qm "version $1"; }
database() { ssh web-1 'sudo docker ps -q --filter ancestor=postgres:15 | xargs sudo docker inspect -f {{.State.StartedAt}}'; }
expect_same_database() { [ -z "${started:-}" ] || [ "$(database)" = "$started" ] || fail 'a deploy has RESTARTED the database'; }

# Requests pages and each page's script, as a browser does. Prints the status code of each script request.
browse() {
  while :; do
    version=$(curl -fs "$url" | cut -d '"' -f 4)
    # shellcheck disable=SC2069 # keeps only the standard error
    [ -z "$version" ] || curl -s -w '%{stderr}%{http_code}\n' "${url}assets/$version.js" "${url}assets/$version.js" 2>&1 >/dev/null || :
    sleep 0.05
  done
}

# `muster` prints how many bytes it sent to each host. This wrapper also prints the duration, and saves the exit status
# in ~/status.
deploy='start=$(date +%s); muster "${@:-deploy}"; echo $? >~/status; echo "status $(cat ~/status) after $(($(date +%s) - start)) s"'

expect() { # expect STATUS VERSION: checks the deploy's exit status, and the version of the servers and workers
  [ "$(cat ~/status)" = "$1" ] || fail "the deploy has NOT ended with status $1"
  for _ in 1 2 3 4 5 6; do
    curl -fsS "$url" | node -e 'const { version, secret } = JSON.parse(fs.readFileSync(0))
      process.exit(version === process.argv[1] && secret === process.env.SECRET ? 0 : 1)' "$2" ||
      fail "a server has NOT version $2, or not the secret"
  done
  for host in $(sed -n 's/^hosts: \[\(.*\)\]/\1/p' muster.yaml | tr -d ,); do
    [ "$(ssh "$host" "for pid in \$(pgrep -fx '$worker'); do sudo cat /proc/\$pid/cwd/version; done")" = "$2" ] || fail "$host has NOT one worker with version $2"
  done
}

under_load() { # under_load TITLE STATUS VERSION [COMMAND]
  printf '\n=== %s: %s\n' "$application" "$1"
  title=$1 status=$2 wanted=$3
  shift 3
  browse >~/scripts &
  browser=$!
  muster prove --url "$url" --kinds close,keep-alive,post --rate 10 --ledger ~/executed -- \
    sh -c "muster prove mark deploy; $deploy" sh "$@" || [ "$title" = 'a version that answers 500' ] || fail 'requests were LOST'
  kill $browser
  echo "scripts by status: $(sort ~/scripts | uniq -c | awk '{ print $2 ": " $1 }' | xargs)"
  grep -q 200 ~/scripts && ! grep -q 404 ~/scripts || fail 'a script got 404'
  expect "$status" "$wanted"
}

is_closed() { # is_closed IP:PORT: checks that one of the application's hosts can connect, but a neighbor cannot
  connect="timeout 5 bash -c ': </dev/tcp/${1%:*}/${1#*:}'"
  ssh lb-1 "$connect" || fail "lb-1 does NOT reach $1"
  ! sh -c "$connect" 2>/dev/null || fail "$1 is OPEN to a neighbour"
  echo "$1 is closed to a neighbour"
}

[ $# -gt 0 ] || set -- code image
for application; do
  url=https://$application.example.org/
  cd && cp -r "$here/$application" . && cd "$application" && git init -q
  case $application in
  image)
    worker='node app.cjs work'
    cp "$here/../shop-app.cjs" app.cjs
    ;;
  code)
    worker='python3 app.py work'
    ssh web-1 'sudo DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends docker.io' >/dev/null 2>&1
    docker save postgres:15 | ssh web-1 sudo docker load
    ;;
  esac

  printf '\n=== %s: the first deploy\n' "$application"
  commit 1
  sh -c "$deploy"
  expect 0 1
  [ "$application" = image ] || started=$(database)

  commit 2
  under_load 'version 2' 0 2
  if [ "$application" = code ]; then # as after a boot, the agent must mount the layer from inside its systemd unit
    muster run web --host web-1 -- touch note.tmp
    ssh web-1 'grep -o "/var/lib/muster/[^ ]*/current/app" /proc/1/mounts | xargs sudo umount --lazy && sudo pkill -KILL -u muster-code'
    timeout 120 sh -c "until ssh web-1 \"pgrep -fx '$worker'\" >/dev/null; do sleep 1; done" || fail 'the worker is NOT back'
    ssh web-1 'grep -q current/app /proc/1/mounts' && muster run web --host web-1 -- test -e note.tmp || fail 'the layer is NOT back'
  fi
  commit 3-crash
  under_load 'a version that does not start' 1 2
  commit 4-errors
  under_load 'a version that answers 500' 1 2
  commit 5
  under_load 'version 5' 0 5
  if [ "$application" = code ]; then
    muster rollback
    muster deploy 2>&1 | grep 'would bring it back' || fail 'a deploy has brought the bad commit BACK'
    muster rollback "$(git rev-parse --short HEAD)"
  fi
  SECRET="a new \"secret\", with 'ü', \$HOME, \\ and
a second line"
  under_load 'a changed secret' 0 5
  SECRET=first-secret
  muster rollback --dry-run 2>&1 | grep 'keeps the current values of: SECRET$' || fail 'the old secret would come BACK'
  muster why nobody 2>&1 | grep 'muster members' || fail 'a hint does NOT work on the laptop'
  under_load 'a rollback' 0 5 rollback
  sed -i 's/^hosts: .*/hosts: [lb-1, web-1, web-2]/' muster.yaml
  under_load 'a third host' 0 5
  name=$(muster deploy -o json | node -p 'JSON.parse(fs.readFileSync(0)).release')
  under_load 'a rollback on the third host' 0 2 rollback
  under_load 'back to version 5' 0 5 rollback "$name"
  echo "// another build, for $application" >>~/muster/dist/main.js
  # Make web-2 look as if it had lost power during its last upgrade.
  ssh web-2 "sudo sed -i '/^Package: muster$/ { n; s/ok installed/reinstreq half-installed/ }' /var/lib/dpkg/status
    sudo touch /var/lib/dpkg/updates/0000; sudo mkdir -p /var/tmp/muster.before"
  under_load 'another build of Muster' 0 5
  ssh web-2 'test ! -e /var/tmp/muster.before' || fail 'the files of an earlier upgrade are STILL there'
  for host in lb-1 web-1 web-2; do
    ssh $host cat /usr/lib/muster/dist/main.js | cmp - ~/muster/dist/main.js || fail "$host has NOT the new Muster"
  done

  [ "$(muster run web -- cat version)" = 5 ] || fail 'muster run does NOT work'
  servers=$(muster status --host lb-1 | awk -v pool="${application}_web" '$1 == pool && $3 ~ /^10.0.0.[23]:/ { print $3 }')
  for server in ${servers:?}; do is_closed "$server"; done
  expect_same_database
  SECRET=after-the-break-in
  sh -c "$deploy" sh deploy --clean
  expect 0 5
  SECRET=first-secret
  [ "$application" = code ] || continue
  [ "$(database)" != "$started" ] || fail '--clean has KEPT the container of the database'
  started=$(database)
  ! muster run web --host web-1 -- test -e /run/dbus/system_bus_socket || fail 'the application can ask for a systemd of its OWN'
  is_closed 10.0.0.2:5432
  echo 'SELECT count(*) FROM django_migrations' |
    muster run db -- sh -c 'PGPASSWORD=$POSTGRES_PASSWORD psql -At -U postgres -h 10.0.0.2' | grep -x 1 || fail 'muster run does NOT reach the database'
done
expect_same_database
echo 'muster: the deploys work, and only the version that answers 500 has cost requests'
