#!/bin/sh
# sh test/package/runtimes.sh        (npm run test:slow -- runtimes)
#
# Deploys an application to the machines that gallery.sh sets up. The application uses Bun, and four languages that the
# real mise installs.
set -eu
cd "$(dirname "$0")/../.."
[ -n "${SITE_FILES:-}" ] || exec sh test/package/gallery.sh -- sh test/package/runtimes.sh

laptop() { "$SITE_FILES/laptop" "mkdir -p many && cd many && $1" 2>&1 | tee "$SITE_FILES/output"; }
says() { for text; do grep -q "$text" "$SITE_FILES/output" || { echo "FAILED: the output lacks: $text" && exit 1; }; done; }
deploy() { laptop "$1 && git add . && git commit -qm change && muster deploy && echo SUCCESS"; }

laptop 'cat >muster.yaml' <<'END'
name: many
hosts: [lb-1, web-1]
runtimes: { python: "3.13", go: "1.23", ruby: "3.3.5", java: "21", bun: "1" }
services:
  web:
    build: python3 -m venv .venv && go build main.go && bundle install --local && javac -version
    command: sh versions.sh >index.html && exec python -m http.server $PORT
    domains: http://many.example.org
    ephemeral: [index.html]
END
laptop 'cat >versions.sh' <<'END'
python -V; ./main 2>&1; bundle exec ruby -v; "$JAVA_HOME/bin/java" --version; echo "bun $(bunx --version)"; command -v go || echo no go
END
laptop 'cat >main.go' <<'END'
package main
import "runtime"
func main() { println(runtime.Version()) }
END
visit='curl -sS -H "Host: many.example.org" http://10.0.0.1'

echo "== Both hosts run the versions of the file, and mise does not read the repository's settings"
deploy "git init -q && echo 'no toml' >mise.toml && echo \"ruby '3.3.5'\" >Gemfile"
says SUCCESS
laptop "$visit"
says 'Python 3.13' 'go1.23' 'ruby 3.3' 'openjdk 21' 'bun 1' 'no go'
laptop 'muster run web -- python -V'
says 'Python 3.13'

echo '== A second deploy downloads nothing'
rm "$RELAY/mise"
deploy 'touch second'
says SUCCESS

echo '== A failed download names the version and the other way'
deploy 'sed -i s/3.13/3.12/ muster.yaml'
says 'mise could not install python 3.12.*Dockerfile'

echo '== The Python of apt is taken if it fits, also on a host without lists of packages'
"$SITE_FILES/on" web-1 'mount -t tmpfs tmpfs /var/lib/apt/lists'
deploy "sed -i 's/3.12.*/3.11\" }/; s/ && go build.*//' muster.yaml"
says SUCCESS
laptop "$visit"
says 'Python 3.11'

echo '== A rollback has its own languages, without a download'
laptop "muster rollback && $visit"
says 'Python 3.13' 'openjdk 21'
