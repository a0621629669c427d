#!/bin/bash
# PHP behind nginx, as the application's user. Put this file beside the folder `public`, which has index.php.
#   apt install nginx php-fpm
# Its service in muster.yaml: { command: bash start.sh, cwd: /srv/app, user: www-data, port: auto, pool: web }
# Debian's own nginx.service and php-fpm's service are not needed: systemctl disable --now nginx php8.2-fpm
set -eu

# The default paths of both programs belong to root. Each instance has its own, so that two can run during a deploy.
run=$(mktemp -d)
# SIGQUIT lets both programs finish their requests. nginx ends first, because it needs PHP for that.
trap 'set +e; kill -QUIT $nginx; wait $nginx; kill -QUIT $php; wait $php; rm -rf "$run"' EXIT

cat >"$run/php-fpm.conf" <<END
error_log = /dev/stderr
[app]
listen = $run/php.sock
pm = ondemand
pm.max_children = 20
clear_env = no
catch_workers_output = yes
END

cat >"$run/nginx.conf" <<END
daemon off;
pid $run/nginx.pid;
events {}
http {
  include /etc/nginx/mime.types;
  access_log off; # the balancer has it: muster logs access
  client_body_temp_path $run/body;
  fastcgi_temp_path $run/fastcgi;
  proxy_temp_path $run/proxy;
  scgi_temp_path $run/scgi;
  uwsgi_temp_path $run/uwsgi;
  client_max_body_size 8m;
  server {
    listen $PORT;
    root $(pwd -P)/public;
    absolute_redirect off; # visitors do not know this port
    index index.php;
    location / { try_files \$uri \$uri/ /index.php\$is_args\$args; }
    location ~ \.php$ {
      try_files \$uri =404;
      include /etc/nginx/fastcgi.conf;
      fastcgi_pass unix:$run/php.sock;
    }
  }
}
END

/usr/sbin/php-fpm* --nodaemonize --fpm-config "$run/php-fpm.conf" &
php=$!
/usr/sbin/nginx -e stderr -c "$run/nginx.conf" &
nginx=$!
wait -n # If one of them ends, Muster starts both again.
