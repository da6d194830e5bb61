# The scenarios of run.sh that follow docs/how-to/replace-minio.md. In the directory minio, NAME.yaml is a Compose file
# with MinIO, whose service "app" checks the store. NAME.granary.yaml is the entry that replaces MinIO's.

# minio_block SECTION LANGUAGE [NUMBER] prints a code block of that page.
minio_block() { guide=$repo/docs/how-to/replace-minio.md block "$@"; }

# replace_entry TEXT replaces the entry of the service "minio" in compose.yaml, up to the next empty line.
replace_entry() {
	entry=$1 awk '/^  minio:/ { print ENVIRON["entry"]; skip = 1 } /^$/ { skip = 0 } !skip' compose.yaml >edited.yaml
	mv edited.yaml compose.yaml
}

# enter_minio_project PROJECT NAME changes to a new directory with the Compose file NAME.
enter_minio_project() {
	enter_project "$1"
	cp "$here/minio/$2.yaml" compose.yaml
	cp "$here/minio/client.sh" .
	[ "$2" != uploads ] || replace_entry "$(minio_block 'Change the Compose file' yaml 1)"
}

# run_app [SCRIPT] starts the services that the application depends on, and runs its checks, or a script in their place.
run_app() { timeout 300 docker compose run --rm -T app ${1:+". /client.sh; $1"} </dev/null; }

# other_services prints the project as Compose understands it, without the storage service.
other_services() { docker compose config | awk '/^ ? ?[a-z]/ { skip = $0 == "  minio:" } !skip'; }

# run_project runs the application twice, because setup scripts run again whenever a project is started.
run_project() {
	run_app
	run_app 'mc mb store/kept; mc cp /tmp/file store/kept/a >/dev/null'
	docker compose down
	run_app
	run_app 'expect "the content" mc cat store/kept/a'
	docker compose down
}

# compare_stores NAME ENTRY runs a Compose file with MinIO, and then with granary's entry in place of MinIO's.
compare_stores() {
	local before
	enter_minio_project "minio-$1" "$1"
	echo "-- with MinIO"
	run_project

	before=$(other_services)
	replace_entry "$2"
	minio_block 'Declare users, webhooks and bucket settings' toml >granary-init.toml
	minio_block 'Declare users, webhooks and bucket settings' json >readwrite.json
	(($(wc -l <<<"$2") <= 15)) || fail "granary's entry has more than 15 lines"
	[ "$(other_services)" = "$before" ] || fail "more than the storage service has changed"

	echo "-- granary refuses MinIO's volume"
	expect_failure 'belongs to MinIO' docker compose run --rm minio
	docker compose down --volumes
	rm -rf data

	echo "-- with granary"
	run_project
	docker compose down --volumes
}

scenario_minio_uploads() { compare_stores uploads "$(minio_block 'Change the Compose file' yaml 2)"; }
scenario_minio_logs() { compare_stores logs "$(cat "$here/minio/logs.granary.yaml")"; }
scenario_minio_warehouse() { compare_stores warehouse "$(cat "$here/minio/warehouse.granary.yaml")"; }
scenario_minio_events() { compare_stores events "$(cat "$here/minio/events.granary.yaml")"; }

scenario_minio_ci() {
	bash -ec "$(minio_block 'Change a CI job' yaml | sed '1,/run: |/d')"
	s3 127.0.0.1:9000/test/a --user minioadmin:minioadmin -T "$work/object"
	docker rm --force --volumes minio
}

# The library's own container for cleaning up would need a registry, and it would look for the Docker host at the gateway.
scenario_minio_testcontainers() {
	minio_block 'Use testcontainers' python |
		TESTCONTAINERS_RYUK_DISABLED=true TESTCONTAINERS_CONNECTION_MODE=docker_host "$cache/python/bin/python" -
}

# follow_move NUMBER runs a block of commands from the section on existing data.
follow_move() {
	local commands
	commands=$(minio_block 'Move existing data' sh "$1")
	bash -exc "$commands" </dev/null
}

# check_moved_access checks the access of a user, her service account, a browser and the public.
check_moved_access() {
	run_app 'expect "the content" anonymous http://minio:9000/avatars/old
		expect AccessDenied anonymous http://minio:9000/uploads/old
		expect "v2 PUT old" mc ls --versions store/uploads
		for KEY in anna annas-app; do
			SECRET=$KEY-pass
			. /client.sh
			expect old mc ls store/uploads
			expect "the content" mc cat store/uploads/old
			check_browser_upload uploads/$KEY-$HOSTNAME
			expect AccessDenied signed -T /tmp/file http://minio:9000/avatars/new
		done'
}

scenario_minio_move() {
	local old new link
	old=$(minio_block 'Change the Compose file' yaml 1)
	new=$(minio_block 'Move existing data' yaml)
	enter_minio_project move uploads
	local statement='{"Effect": "Allow", "Action": "s3:*", "Resource": "arn:aws:s3:::uploads/*"}'
	run_app "echo '{\"Version\": \"2012-10-17\", \"Statement\": [$statement]}' >/tmp/policy.json
		mc admin policy create store uploader /tmp/policy.json
		mc admin user add store anna anna-pass
		mc admin policy attach store uploader --user anna
		mc admin user svcacct add store anna --access-key annas-app --secret-key annas-app-pass
		mc anonymous set download store/avatars
		mc version enable store/uploads
		for bucket in avatars uploads uploads; do mc cp /tmp/file store/\$bucket/old >/dev/null; done"
	check_moved_access

	echo "-- the first copy, which leaves out the public policy, and the users"
	replace_entry "$old"$'\n'"$new"
	echo '  granary:' >>compose.yaml
	if follow_move 1 | tee receipt; then fail "the import should report the public policy"; fi
	expect 'not imported' cat receipt
	follow_move 2
	follow_move 3

	echo "-- a late upload, the second copy, and the switch"
	link=$(run_app 'check_round_trip http://minio:9000/avatars/late; mc share download store/avatars/late' |
		sed -n 's/^Share: //p')
	follow_move 4
	replace_entry "$(sed '1s/granary/minio/; /GRANARY_INIT/d' <<<"$new" && grep ports: <<<"$old")"
	follow_move 5
	expect granary docker compose exec -T minio granary version
	check_moved_access
	expect 'the content' curl -sS --connect-to minio:9000:127.0.0.1:9000 "$link"
	docker compose down --volumes
}
