#!/bin/sh
# sh scripts/elasticsearch.sh
#
# Downloads Elastic's own build of Elasticsearch for integration tests (90 MB) with Maven, and unpacks it into
# node_modules/.cache/elasticsearch for test/slow/elasticsearch.test.ts. The test can't download it, because tests have
# no network access.
set -eu
cd "$(dirname "$0")/.."

version=9.2.0
cache=$PWD/node_modules/.cache/elasticsearch

[ "$(cat "$cache/version" 2>/dev/null)" != "$version" ] || exit 0
echo "muster: downloading Elasticsearch $version with Maven" >&2
rm -rf "$cache"
mvn --batch-mode --quiet dependency:copy -DoutputDirectory="$cache" \
  -Dartifact="org.elasticsearch.distribution.integ-test-zip:elasticsearch:$version:zip" >&2
unzip -q "$cache/elasticsearch-$version.zip" -d "$cache"
mv "$cache/elasticsearch-$version" "$cache/home"
rm "$cache/elasticsearch-$version.zip"
echo "$version" >"$cache/version"
