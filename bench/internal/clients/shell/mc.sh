# The MinIO client. Sourced by main.sh; ../DESIGN.md says what the functions do.
mc() { "$CACHE/mc/bin/mc" --quiet "$@"; }

version() { sed 's/.*=//' "$CACHE/mc/installed"; }
roundtrip() {
	mc alias set granary "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
	timeout 30 "$CACHE/mc/bin/mc" ready granary
	{ mc admin user list granary 2>&1 || true; } | grep "MinIO's admin API"
	mkdir -p "in/a folder" && echo small >"in/a folder/ü+&=.txt" && head -c 20M /dev/urandom >in/large
	mc mirror in "granary/$BUCKET/files"
	mc mirror "granary/$BUCKET/files" out
	diff -r in out
	mc rm --recursive --force "granary/$BUCKET/files"
	[ -z "$(mc ls --recursive "granary/$BUCKET")" ]
}
