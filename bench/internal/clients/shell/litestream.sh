# Litestream. Sourced by main.sh; ../DESIGN.md says what the functions do.
litestream() { "$CACHE/litestream/bin/litestream" "$1" -config litestream.yml "${@:2}"; }

version() { sed 's/.*=//' "$CACHE/litestream/installed"; }
roundtrip() {
	cat >litestream.yml <<YAML
dbs:
  - path: $PWD/app.db
    replica:
      type: s3
      bucket: $BUCKET
      path: app
      endpoint: $AWS_ENDPOINT_URL
      region: $AWS_REGION
      force-path-style: true
YAML
	sqlite3 app.db 'PRAGMA journal_mode = wal; CREATE TABLE t (data)'
	for session in 1 2; do
		sqlite3 app.db 'INSERT INTO t SELECT randomblob(4000) FROM generate_series(1, 2000)'
		litestream replicate -once
	done
	litestream restore -o restored.db "$PWD/app.db"
	[ "$(sqlite3 restored.db 'SELECT count(*) FROM t')" = 4000 ]
	[ "$(sqlite3 restored.db .sha3sum)" = "$(sqlite3 app.db .sha3sum)" ]
}
