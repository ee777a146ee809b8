#!/bin/bash
# Serves /share/streams on the guest's loopback under the name of the "images" remote, with a certificate that the guest
# trusts, so that the manual's commands run unchanged.
set -e
[ -e /share/streams ] # never on a developer's host

name=$(incus remote list --format json | jq -r '.images | .Addr // .Addrs[0]' | cut -d/ -f3)
if [ ! -e /etc/nginx/conf.d/images.conf ]; then
    printf '%s\n' "127.0.0.1 $name" '192.0.2.101 server1.test' '192.0.2.102 server2.test' >>/etc/hosts
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj "/CN=$name" \
        -addext "subjectAltName=DNS:$name" -keyout /etc/ssl/private/images.key -out /etc/ssl/certs/images.pem
    cat >/etc/nginx/conf.d/images.conf <<'END'
server {
    listen 127.0.0.1:443 ssl;
    listen 8080;
    ssl_certificate /etc/ssl/certs/images.pem;
    ssl_certificate_key /etc/ssl/private/images.key;
    root /share/streams;
    location /client { return 200 $remote_addr; }
}
END
fi
systemctl start nginx
