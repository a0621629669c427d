#!/bin/sh
# sh scripts/release.sh TAG        (npm run release -- v1.2.3)
#
# Builds the files of a release from this checkout into dist-packages/TAG. It doesn't create a tag or publish anything.
#   all files of scripts/package.mjs     the npm tarball, and both Debian packages with their SBOMs
#   muster-VERSION.cdx.json              the tarball's SBOM (software bill of materials)
#   IMAGE_VERSION_ARCH.image.tar.gz      each image of the Dockerfile, for Docker's architecture: docker load -i FILE
#   NOTES.md                             this version's section of CHANGELOG.md
#   SHA256SUMS                           written last, so a directory without it is incomplete
set -eu
cd "$(dirname "$0")/.."

say() { printf '%s\n' "muster: $*" >&2; }
refuse() { say "nothing was built: $*" && exit 2; }

tag=${1:-}
version=$(node -p 'require("./package.json").version')
[ "$tag" = "v$version" ] ||
  refuse "the tag is \"$tag\", but package.json has $version. Change that, or run: npm run release -- v$version"
notes=$(awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' CHANGELOG.md)
[ -n "$notes" ] || refuse "CHANGELOG.md has no text under \"## $version\""
architecture=$(docker version --format '{{.Server.Arch}}') || refuse 'the images need a running Docker engine'

out=dist-packages/$tag
rm -rf "$out"
say 'building the packages'
node scripts/package.mjs "$out" >/dev/null
cp dist/sbom.cdx.json "$out/muster-$version.cdx.json"

for image in muster muster-haproxy muster-small; do
  say "building the image $image"
  # Use this host's network and proxy, so that apt and npm can reach the same servers during the build as on the host.
  docker build --quiet --network host --build-arg http_proxy --build-arg https_proxy \
    --target $image --tag "$image:$version" . >/dev/null
  docker run --rm --network none --entrypoint muster "$image:$version" version >/dev/null
  archive=$out/${image}_${version}_$architecture.image.tar
  docker save "$image:$version" >"$archive"
  gzip --no-name "$archive"
done

# On GitHub, turn relative links into absolute links to the files at this tag.
files=${GITHUB_REPOSITORY:+$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$tag/}
printf '%s\n' "$notes" | sed -E -e '/./,$!d' -e "s|\]\(([^):]+)\)|]($files\1)|g" >"$out/NOTES.md"

sums=$(cd "$out" && sha256sum -- *)
printf '%s\n' "$sums" | tee "$out/SHA256SUMS"
say "the release is in $out"
