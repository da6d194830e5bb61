# pgBackRest with PostgreSQL, which runs as the user postgres. Sourced by main.sh; ../DESIGN.md says what the
# functions do.
version() { pgbackrest version | sed 's/.* //'; }
roundtrip() {
	programs=(/usr/lib/postgresql/*/bin)
	dir=$(mktemp -d) && cp cert.pem "$dir" && cd "$dir"
	pg() { runuser -u postgres -- env PATH="${programs[-1]}:$PATH" PGHOST="$dir" PGBACKREST_CONFIG="$dir/conf" "$@"; }
	trap 'pg pg_ctl -D data -m immediate stop >/dev/null 2>&1 || true; rm -rf "$dir"' EXIT
	cat >conf <<INI
[global]
repo1-type=s3
repo1-path=/pgbackrest
repo1-s3-bucket=$BUCKET
repo1-s3-endpoint=localhost
repo1-storage-port=${AWS_ENDPOINT_URL##*:}
repo1-storage-ca-file=$dir/cert.pem
repo1-s3-region=$AWS_REGION
repo1-s3-uri-style=path
repo1-s3-key=$AWS_ACCESS_KEY_ID
repo1-s3-key-secret=$AWS_SECRET_ACCESS_KEY
repo1-bundle=y
repo1-retention-full=1
compress-type=lz4
start-fast=y
lock-path=$dir
log-path=$dir
spool-path=$dir

[main]
pg1-path=$dir/data
pg1-socket-path=$dir
INI
	chown -R postgres .
	pg initdb --no-sync data
	cat >>data/postgresql.conf <<INI
listen_addresses = ''
unix_socket_directories = '$dir'
archive_mode = on
archive_command = 'pgbackrest --stanza=main archive-push %p'
INI
	pg pg_ctl -D data -l log start
	pg pgbackrest --stanza=main stanza-create
	pg psql -c 'CREATE TABLE t AS SELECT generate_series(1, 1000) AS n'
	pg pgbackrest --stanza=main --type=full backup
	pg psql -c 'INSERT INTO t SELECT generate_series(1001, 2000)' # restored from the archived WAL
	pg pgbackrest --stanza=main check
	pg pg_ctl -D data -m immediate stop
	rm -r data
	pg pgbackrest --stanza=main restore
	pg pg_ctl -D data -l log -o '-c hot_standby=off' start
	until pg pg_isready --quiet; do pg pg_ctl -D data status >/dev/null && sleep 0.2 || { cat log && exit 1; }; done
	[ "$(pg psql -Atc 'SELECT sum(n) FROM t')" = 2001000 ]
}
