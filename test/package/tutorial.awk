# Makes a shell script from the tutorial, for the laptop of deploy.sh. The fence says what a block is:
#   sh          commands that must succeed
#   sh fails    commands of which the last one must fail
#   sh repeat   commands that run again until they print the next block, at most 30 times
#   sh install  left out, because the laptop has Muster
#   text        lines that the block before must have printed. `…` is any text, and the width of a gap does not count
BEGIN {
  print "set -e; exec 3>&1 </dev/null; trap '[ $? = 0 ] || cat ~/output >&3' EXIT"
  print "fail() { echo \"muster: the tutorial is WRONG: $*\"; exit 1; }"
  # The page logs in as root.
  print "for host in lb-1 web-1; do ssh $host 'sudo cp -r .ssh /root'; done"
}

END { print "echo 'muster: the tutorial works'" }

{
  gsub(/203\.0\.113\.10/, "10.0.0.1")
  gsub(/203\.0\.113\.11/, "10.0.0.2")
}

/^## / { print "echo; echo " quoted($0) }

/^```./ {
  block = substr($0, 4)
  if (block == "sh") print "{"
  else if (block == "sh fails") print "! {"
  else if (block == "sh repeat") print "for try in $(seq 30); do sleep 2; {"
  else if (block != "text" && block != "sh install") print "fail line " NR " has an unknown fence"
  next
}

/^```$/ {
  if (block == "sh" || block == "sh repeat") print "} >~/output 2>&1; cat ~/output"
  if (block == "sh fails") print "} >~/output 2>&1 || fail line " NR " has not failed; cat ~/output"
  if (block == "text" && repeats) print "break; done"
  repeats = block == "sh repeat"
  block = ""
}

block ~ /^sh( fails| repeat)?$/

block == "text" {
  gsub(/[][\\.*^$]/, "\\\\&")
  gsub(/…/, ".*")
  gsub(/ +/, "  *")
  retry = repeats ? "[ $try = 30 ] || continue; " : ""
  print "grep -qx -e " quoted($0) " ~/output || { " retry "fail line " NR " is not in this output:; }"
}

function quoted(text) {
  gsub(/'/, "'\"'\"'", text)
  return "'" text "'"
}
