# shellcheck shell=bash disable=SC2154 # paths.sh sets root
# bash -c "$(cat paths.sh php.sh)" php SETTINGS FOLDER TOP KIND:PATH…
#
# Serves an application in PHP. SETTINGS is the text of apache.conf. `read_paths` explains the others.
PRIVATE='\.(sqlite3?|db3?|sql|inc|log|ini|env|lock|bak|old|orig)(-wal|-shm|-journal)?$|~$'

refused_in() {
  case $1 in
  closed) echo '^' ;;
  public) echo "$PRIVATE|$SOURCES|$SCRIPTS" ;;
  project) echo "$(refused_in code)|/vendor/.*$SCRIPTS|^(?!.*($WEB_FILES|$SCRIPTS))" ;;
  *) echo "$PRIVATE|(?!$SCRIPTS)$SOURCES" ;;
  esac
}

# Prints the uses of the macros in apache.conf.
path_settings() {
  local LC_ALL=C entry kind path pattern depth section=If folders=''
  while IFS= read -rd '' entry; do
    kind=${entry%%:*} path=${entry#*:}
    pattern=$(pattern_of "$path")
    echo "<$section \"%{REQUEST_FILENAME} =~ m#^$pattern(/|\\z)#\">"
    echo "Use Refuse $(refused_in "$kind")"
    [ "$kind" != public ] || echo 'Use OnlySend'
    if [[ $kind != closed && ! -f $path ]]; then
      for depth in {0..15}; do
        echo "Use NoLink $pattern(?:/[^/]+){$((depth + 1))}"
        [[ $kind == code || $kind == project ]] || echo "Use KeepDenied $pattern(?:/[^/]+){$depth}"
      done
      echo "Use NothingBelow $pattern(?:/[^/]+){16}"
    fi
    echo "</$section>"
    section=ElseIf
    [[ $kind == code || $kind == project ]] || folders+="Use NoSettings ${path//[^[:alnum:]\/._-]/?}"$'\n'
  done < <(list_paths)
  printf '<Else>\nUse Forbid\n</Else>\n%s' "$folders"
}

read_paths "${@:2}"
run=$TMPDIR/php-$PORT # two instances run during a deploy
rm -rf "$run" && mkdir -p "$run"

php=$(printf '%s\n' /usr/lib/apache2/modules/libphp*.so | sort -V | tail -n 1)
printf %s "$1" >"$run/apache.conf"
path_settings >"$run/paths.conf"
APACHE_ROOT_PATTERN=$(pattern_of "$root")
export APACHE_ROOT=$root APACHE_ROOT_PATTERN APACHE_RUN_DIR=$run APACHE_PHP=$php APACHE_SCRIPTS=$SCRIPTS APACHE_HIDDEN=$HIDDEN
exec /usr/sbin/apache2 -DFOREGROUND -f "$run/apache.conf"
