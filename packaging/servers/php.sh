# shellcheck shell=bash disable=SC2154 # paths.sh sets root
# bash -c "$(cat paths.sh php.sh)" php SETTINGS FOLDER TOP KIND:PATH…
#
# Serves an application in PHP. SETTINGS is the text of apache.conf. `read_paths` explains the others.
PRIVATE='\.(sqlite3?|db3?|sql|inc|log|ini|env|lock|bak|old|orig)(-wal|-shm|-journal)?$|~$'
# Matches an .htaccess that refuses or guards anything, except in a <Files> for scripts. In data, it closes its whole folder.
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

# Prints the sections for the macros in apache.conf. None is inside another one: for a folder's index and after a
# rewrite, Apache would not test the inner one again.
path_settings() {
  local LC_ALL=C entry kind path pattern within refused depth section=If folders=''
  while IFS= read -rd '' entry; do
    kind=${entry%%:*} path=${entry#*:}
    pattern=$(pattern_of "$path")
    within="$FILE =~ m#^$pattern(/|\\z)#"
    # A path without a file is a page of the application.
    refused="-f $FILE && $FILE =~ m#(?s)^$root_pattern(.*)# && \$1 =~ m#(?is)$(refused_in "$kind")#"
    if [[ $kind != closed && ! -f $path ]]; then
      # "Options -FollowSymLinks" would switch mod_rewrite off, and an .htaccess can undo it. So each level has a test.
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
run=$TMPDIR/php-$PORT # two instances run during a deploy
rm -rf "$run" && mkdir -p "$run"

php=$(printf '%s\n' /usr/lib/apache2/modules/libphp*.so | sort -V | tail -n 1)
printf %s "$1" >"$run/apache.conf"
root_pattern=$(pattern_of "$root")
path_settings >"$run/paths.conf"
export APACHE_ROOT=$root APACHE_RUN_DIR=$run APACHE_PHP=$php APACHE_SCRIPTS=$SCRIPTS APACHE_HIDDEN=$HIDDEN
exec /usr/sbin/apache2 -DFOREGROUND -f "$run/apache.conf"
