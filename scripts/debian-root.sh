# shellcheck shell=sh
# Creates a root file system of another Debian release with one package installed, so that tests can use that release's
# version of the package. Set these variables, and then source this file:
#   package     haproxy                              the package that debootstrap installs
#   program     usr/sbin/haproxy                     the path of its program in the root file system
#   script      test:slow                            the npm script that runs the calling script
#   inside_id   the user's ID outside of all namespaces
# Each root file system is created once with debootstrap, which requires root, and is cached in
# node_modules/.cache/$package. Only the program and its libraries are used from it, so the program sees the host's
# files, addresses and processes.

: "${package:?}" "${program:?}" "${script:?}" "${inside_id:?}"
cache=$PWD/node_modules/.cache/$package
wrapper=usr/local/muster/$package

# Prints the Debian mirror that apt uses. On other systems it prints nothing, so debootstrap uses its default mirror.
mirror() {
  {
    apt-get indextargets --format '$(REPO_URI)' 'Label: Debian'
    # Before the first `apt-get update`, apt knows no labels.
    ! grep -qx ID=debian /etc/os-release || apt-get indextargets --no-release-info --format '$(REPO_URI)' \
      "Release: $(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)" 'Component: main'
  } | grep -E '^https?://' | head -n 1
}

# Writes a wrapper that runs the program with the libraries of its root file system. The wrapper passes its own path as
# argv[0], because HAProxy executes argv[0] when it reloads.
write_wrapper() (
  cd "$1" || exit
  loader=$(find lib64/ lib/ -maxdepth 1 -name 'ld-linux-*.so.*' 2>/dev/null | head -n 1)
  libraries=$(find usr/lib/ -maxdepth 1 -name '*-linux-gnu' | head -n 1)
  mkdir -p "${wrapper%/*}"
  cat >"$wrapper" <<END
#!/bin/sh
root=\${0%/$wrapper}
exec "\$root/$loader" --argv0 "\$0" --library-path "\$root/$libraries" "\$root/$program" "\$@"
END
  chmod 755 "$wrapper"
)

# Succeeds if the root file system of a Debian release exists and its program runs. An unfinished one is named
# RELEASE.new.
is_made() { "$cache/$1/$wrapper" --version >/dev/null 2>&1 || "$cache/$1/$wrapper" -v >/dev/null 2>&1; }

make_root() {
  from=$(mirror || :)
  say "creating a Debian $1 root file system that contains $package"
  rm -rf "${cache:?}/$1" "$cache/$1.new"
  eval "$(apt-config shell proxy Acquire::http::Proxy 2>/dev/null || :)"
  # Use the script for sid, because an older debootstrap doesn't know the newest releases, and they all use that script.
  said=$(http_proxy=${proxy:-${http_proxy:-}} debootstrap --force-check-gpg --variant=minbase --include="$package" \
    "$1" "$cache/$1.new" "$from" /usr/share/debootstrap/scripts/sid 2>&1) || {
    printf '%s\n' "$said" | tail -n 15 >&2
    rm -rf "$cache/$1.new"
    return 1
  }
  write_wrapper "$cache/$1.new"
  mv "$cache/$1.new" "$cache/$1"
}

# Creates the root file system of a release if it is missing. The lock stops two concurrent runs from both creating it.
need_root() {
  ! is_made "$1" || return 0
  if [ "$inside_id" != 0 ]; then
    say "the Debian $1 root file system is missing, and only root can create it. Run: sudo npm run $script"
    return 1
  fi
  mkdir -p "$cache"
  (
    flock 9
    is_made "$1" || make_root "$1" || exit 1
    is_made "$1" || { say "$package of $1 does not run here" && exit 1; }
  ) 9>"$cache/lock"
}
