# awk -v from=HEADING -v to=HEADING -f readme.awk README.md
#
# Turns a part of a lab's README into a shell script that uses the functions of lab.sh. The part begins at the
# heading that starts with `from`, and ends before the heading that starts with `to`, or else at the end of the file.
# The fence of a code block says what to do with it:
#   sh          run these commands, which must succeed
#   sh repeat   run them until they succeed and print the next block, because the cluster needs a moment
#   text        lines that the previous block must print. `…` matches any text, and a gap can have any width
#   text only   the same, and the block must print no other lines
/^#+ / && fence == "" {
  heading = $0
  sub(/^#+ /, "", heading)
  if (index(heading, from) == 1) is_inside = has_begun = 1
  else if (to != "" && is_inside && index(heading, to) == 1) { is_inside = 0; has_ended = 1 }
  flush()
  if (is_inside) print "say " quoted(heading)
}

!is_inside { next }

/^```./ {
  fence = substr($0, 4)
  if (fence == "sh" || fence == "sh repeat") {
    flush()
    action = fence == "sh" ? "run_once" : "run_until_it_matches"
  } else if (fence == "text only") others = "refused"
  else if (fence != "text") print "fail " quoted(FILENAME ":" NR " has an unknown fence")
  next
}

/^```$/ { fence = "" }

fence ~ /^sh/ { commands = commands $0 "\n" }

fence ~ /^text/ {
  gsub(/[][\\.*^$]/, "\\\\&")
  gsub(/…/, ".*")
  sub(/^ +/, "")
  gsub(/ +/, "[[:blank:]]\\+")
  patterns = patterns " *" $0 " *\n"
}

END {
  flush()
  if (!has_begun || (to != "" && !has_ended)) print "fail " quoted(FILENAME " lacks the heading " from " or " to)
}

function flush() {
  if (commands != "") print action, quoted(commands), quoted(patterns), quoted(others)
  commands = patterns = others = ""
}

function quoted(text) {
  gsub(/'/, "'\"'\"'", text)
  return "'" text "'"
}
