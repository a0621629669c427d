# shellcheck shell=bash disable=SC2154 # paths.sh sets root
# bash -c "$(cat paths.sh php.sh)" php SETTINGS FOLDER TOP KIND:PATH…
#
# Serves a PHP application with Apache. SETTINGS is the content of apache.conf. For the other arguments, see
# `read_paths` in paths.sh.
PRIVATE='\.(sqlite3?|db3?|sql|inc|log|ini|env|lock|bak|old|orig)(-wal|-shm|-journal)?$|~$'
# GUARDS matches .htaccess directives that restrict access, and ONLY_SCRIPTS matches a <Files> section that only applies
# to scripts. If an .htaccess file in a data directory has such a directive outside such a section, nothing in that
# directory is served.
ONLY_SCRIPTS='<Files(Match)?(?=.*ph)([^a-z\n]|\b(ph(ar|ps?|t|tml)?|ar|ps?|tml|pl|py|cgi|sh|exe|aspx?|jsp|i|d)(?![a-z]))*+\n(?s:.*?)</Files'
GUARDS='Deny\h|Allow\h+from\h++(?!all)|Require\h++(?!all\h+granted)|RewriteRule\h+\S+\h.*(\.php|[[,](F|G|R\w*=4))|Redirect\w*\h+4'
FILE='%{REQUEST_FILENAME}'

refused_in() {
  case $1 in
  closed) echo '^' ;;
  public) echo "$PRIVATE|$SOURCES|$SCRIPTS" ;;
  project) echo "$(refused_in code)|/vendor/.*$SCRIPTS|^(?!.*($WEB_FILES|$SCRIPTS))" ;;
  *) echo "$PRIVATE|(?!$SCRIPTS)$SOURCES" ;;
  esac
}

# Prints the <If> sections that use the macros in apache.conf. The sections aren't nested, because Apache wouldn't
# evaluate an inner section again for a directory index or after a rewrite.
path_settings() {
  local LC_ALL=C entry kind path pattern within refused depth section=If folders=''
  while IFS= read -rd '' entry; do
    kind=${entry%%:*} path=${entry#*:}
    pattern=$(pattern_of "$path")
    within="$FILE =~ m#^$pattern(/|\\z)#"
    # Only refuse files that exist, because any other path is a route of the application.
    refused="-f $FILE && $FILE =~ m#(?s)^$root_pattern(.*)# && \$1 =~ m#(?is)$(refused_in "$kind")#"
    if [[ $kind != closed && ! -f $path ]]; then
      # Test each level of the path for a symlink. "Options -FollowSymLinks" can't be used, because it disables
      # mod_rewrite and an .htaccess file can override it.
      for depth in {0..15}; do
        refused+=" || $FILE =~ m#^($pattern(?:/[^/]+){$((depth + 1))})# && -L \$1"
        [[ $kind == code || $kind == project ]] ||
          refused+=" || $FILE =~ m#^($pattern(?:/[^/]+){$depth})/# && -f '\$1/.htaccess' && file('\$1/.htaccess') =~ m#(?im-s)^\\h*($ONLY_SCRIPTS(*SKIP)(*F)|$GUARDS)#"
      done
      refused+=" || $FILE =~ m#^$pattern(?:/[^/]+){16}/#"
    fi
    printf '<%s "%s && (%s)">\nUse Forbid\n</%s>\n' $section "$within" "$refused" $section
    [ "$kind" != public ] || printf '<ElseIf "%s && -f %s">\nUse OnlySend\n</ElseIf>\n' "$within" "$FILE"
    printf '<ElseIf "%s">\n</ElseIf>\n' "$within"
    section=ElseIf
    [[ $kind == code || $kind == project ]] || folders+="Use NoSettings ${path//[^[:alnum:]\/._-]/?}"$'\n'
  done < <(list_paths)
  printf '<Else>\nUse Forbid\n</Else>\n%s' "$folders"
}

read_paths "${@:2}"
run=$TMPDIR/php-$PORT # includes the port because two instances run during a deploy
rm -rf "$run" && mkdir -p "$run"

php=$(printf '%s\n' /usr/lib/apache2/modules/libphp*.so | sort -V | tail -n 1)
printf %s "$1" >"$run/apache.conf"
root_pattern=$(pattern_of "$root")
path_settings >"$run/paths.conf"
export APACHE_ROOT=$root APACHE_RUN_DIR=$run APACHE_PHP=$php APACHE_SCRIPTS=$SCRIPTS APACHE_HIDDEN=$HIDDEN
exec /usr/sbin/apache2 -DFOREGROUND -f "$run/apache.conf"
