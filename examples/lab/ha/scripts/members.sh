#!/bin/sh
# A Serf event handler. SERF_EVENT is the name of the event, and the standard input has one line for
# each member: its name, address, role and tags.
while read -r name address role _; do
  echo "$SERF_EVENT $name $address $role" >>/var/log/members.log
done
