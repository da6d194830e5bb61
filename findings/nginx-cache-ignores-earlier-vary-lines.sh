#!/usr/bin/env bash
# A caching nginx honors only the last Vary line of a response, although RFC 9110 (section 5.3) makes several lines
# equivalent to one with commas. With "Vary: Origin" followed by "Vary: Accept-Encoding", it serves the response for
# one origin to another, with the wrong Access-Control-Allow-Origin.
#
# Seen with nginx 1.22.1: the second origin gets "first" with two lines, and "second" with one line.
# Exits 0 while that is so. Needs Debian 12's apt-get and curl.
set -euo pipefail
dir=$(mktemp -d); trap 'kill "${pid:-}" 2>/dev/null || true; rm -rf "$dir"' EXIT
cd "$dir"
apt-get download -qq nginx 2>/dev/null
dpkg -x nginx_*.deb nginx
nginx/usr/sbin/nginx -v 2>&1 | grep -F nginx/1.22.1
cat > nginx.conf <<CONF
daemon off; master_process off; pid nginx.pid; events {}
http {
	access_log off; client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
	proxy_cache_path cache keys_zone=pages:1m;
	server {
		listen unix:$dir/origin;
		location /two { add_header Vary Origin; add_header Vary Accept-Encoding; return 200 \$http_origin; }
		location /one { add_header Vary "Origin, Accept-Encoding"; return 200 \$http_origin; }
	}
	server {
		listen unix:$dir/proxy;
		location / { proxy_pass http://unix:$dir/origin; proxy_cache pages; proxy_cache_valid 1h; }
	}
}
CONF
nginx/usr/sbin/nginx -p . -e stderr -c nginx.conf & pid=$!
fetch() { curl -sS --retry 10 --retry-all-errors --unix-socket proxy -H "Origin: $2" "http://localhost/$1" 2>/dev/null; }
for lines in two one; do
	fetch $lines first >/dev/null
	echo "$lines: the second origin gets $(fetch $lines second)" | tee $lines.out
done
grep -q 'gets first' two.out
grep -q 'gets second' one.out
