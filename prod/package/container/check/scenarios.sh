# The scenarios of run.sh. Their commands come from the guide wherever it has them.

guide=$repo/docs/how-to/containers.md
image=$(awk '$1 == "image:" { print $2 }' "$repo/prod/package/container/compose.yaml")
secret=$(openssl rand -hex 20)
head -c 3000000 /dev/urandom >"$work/object"

fail() {
	echo "FAIL: $*" >&2
	exit 1
}

# block SECTION [LANGUAGE [NUMBER]] prints a code block of a language in a section of the guide, by default the first.
block() {
	awk -v section="## $1" -v start="\`\`\`${2:-sh}" -v number="${3:-1}" '/^## / { here = $0 == section }
		column && $1 == "```" { exit }
		column { print substr($0, column) }
		here && $1 == start && ++count == number { column = index($0, start) }' "$guide" | grep .
}

# follow SECTION [SED_SCRIPT] runs the commands of a section, after editing them. It replaces SECRET, and replaces TOKEN1
# and TOKEN2 with the join tokens that were printed. The output is also left in $work/printed.
follow() {
	local commands command tokens
	commands=$(block "$1" | sed -e ':join; /\\$/ { N; s/\\\n//; b join }' -e "s/\bSECRET\b/$secret/; ${2:-}")
	: >"$work/printed"
	while read -r command; do
		[ -n "$command" ] || continue
		mapfile -t tokens < <(grep -o 'granary-join-[^ ]*' "$work/printed")
		command=${command/TOKEN1/${tokens[0]:-}}
		command=${command/TOKEN2/${tokens[1]:-}}
		echo "\$ $command"
		eval "${command/#curl /curl -sS --fail-with-body }" </dev/null >"$work/output" || fail "$(cat "$work/output")"
		tee -a "$work/printed" <"$work/output"
	done <<<"$commands"
}

# expect TEXT COMMAND... checks that a command succeeds and prints a text.
expect() {
	local output
	output=$("${@:2}" 2>&1 </dev/null) && [[ $output == *"$1"* ]] || fail "${*:2} should print $1, but printed: $output"
}

# expect_failure TEXT COMMAND... checks that a command fails and prints a text.
expect_failure() {
	local output
	! output=$(timeout 60 "${@:2}" 2>&1 </dev/null) && [[ $output == *"$1"* ]] ||
		fail "${*:2} should fail with $1, but printed: $output"
}

# enter_project NAME changes to a new directory with the compose files. Compose names the volumes after it.
enter_project() {
	unset COMPOSE_FILE
	mkdir "$work/$1"
	cd "$work/$1"
	cp "$repo"/prod/package/container/compose*.yaml .
}

# s3 ADDRESS/PATH [OPTION...] sends a request with the key "app".
s3() {
	curl -sS --fail-with-body --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD \
		--user "app:$secret" "http://$1" "${@:2}"
}
put_object() { s3 "$1/files/$2" -T "$work/object"; }
has_object() { s3 "$1/files/$2" | cmp - "$work/object"; }

# create_key_and_bucket ADDRESS COMMAND... gives a cluster what GRANARY_INIT would. The command runs a program at a node.
create_key_and_bucket() {
	"${@:2}" granary key import app --create-buckets <<<"$secret"
	s3 "$1/files" -X PUT
}

# use_console opens the sign-in link that was printed last in Chromium, and uploads a file to a new bucket.
use_console() {
	(cd "$repo" && node bench/internal/console/first-bucket.js "$(grep -o 'http.*#sign-in.*' "$work/printed" | tail -1)")
}

build_images() {
	cd "$repo"
	DOCKER_BUILDKIT=0 docker build --quiet -t granary:legacy-builder -f prod/package/container/Dockerfile bin/release
	eval "$(block 'Build the image' sh 2 | sed '/^make /d; s/docker build/& --quiet/')"
	docker tag "$image" granary:local
	if is_selected 'minio_*'; then build_minio_images; fi
}

# scenario_source_build compiles granary in a container, without any cache. The scenarios about MinIO then use that image.
scenario_source_build() {
	cd "$repo"
	build_go_image go:local
	follow 'Build the image' "s/-t $image/--quiet --build-arg BUILDER_IMAGE=go:local -t granary:local/"
	expect "granary ${image#*:}+dev" docker run --rm granary:local version
}

scenario_one_node() {
	local node=(docker compose exec -T granary granary)
	enter_project one
	expect_failure 'container one-granary-1' docker compose up --wait
	expect 'there is no default' docker compose logs

	(($(block 'One node' | grep -vc '\\$') <= 3)) || fail "the guide needs more than three commands"
	follow 'One node'
	s3 127.0.0.1:3900/files/compose.yaml | cmp - compose.yaml
	use_console
	expect 65532 stat -c %u "$work/docker/volumes/one_data/_data/granary"

	echo "-- a new container with other variables changes the secret, and adds no bucket"
	GRANARY_INIT_SECRET=another-$secret docker compose up --wait
	expect "another-$secret" "${node[@]}" key info app --show-secret
	GRANARY_INIT_SECRET=$secret GRANARY_INIT_BUCKET=other docker compose up --wait
	put_object 127.0.0.1:3900 first
	expect_failure other "${node[@]}" bucket info other

	echo "-- commands that write files"
	docker compose exec -T -e GRANARY_PASSPHRASE="$secret" granary granary backup save-settings /data/backup
	check_large_import

	echo "-- a restart of the engine"
	restart_docker
	await has_object 127.0.0.1:3900 first

	docker compose stop
	docker compose run --rm granary check
	docker compose down --volumes
}

# check_large_import begins to import more files than can be sorted in memory.
check_large_import() {
	local copy
	mkdir -p "$work/import/0"
	(cd "$work/import/0" && touch {1..1000})
	for copy in {1..100}; do cp -al "$work/import/0" "$work/import/$copy"; done
	docker compose run --detach --name import --volume "$work/import:/source:ro" granary import /source files
	await s3 127.0.0.1:3900/files/0/1 # copying begins only after the sort
	docker rm --force import
}

# start_authority starts an ACME authority for the guide's host names, and makes Compose point the node at it.
start_authority() {
	echo 10.99.0.1 files.example.org s3.example.org >>/etc/hosts
	openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=authority \
		-addext subjectAltName=IP:10.99.0.1 -keyout authority.key -out authority.pem 2>/dev/null
	cat >authority.json <<-END
		{"pebble": {"listenAddress": "10.99.0.1:14000", "managementListenAddress": "10.99.0.1:15000",
		"certificate": "authority.pem", "privateKey": "authority.key", "httpPort": 80, "tlsPort": 443}}
	END
	PATH=$cache:$PATH PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 start_daemon pebble -config authority.json
	await curl --fail --cacert authority.pem --output root.pem https://10.99.0.1:15000/roots/0

	cat >authority.yaml <<-END
		services: {granary: {volumes: ["./authority.pem:/authority.pem"], environment:
		  {GRANARY_ACME_DIRECTORY: "https://10.99.0.1:14000/dir", GRANARY_ACME_CA_FILE: /authority.pem}}}
	END
	export COMPOSE_FILE=compose.yaml:compose.override.yaml:authority.yaml
}

scenario_https() {
	local node=(docker compose exec -T granary granary) token password='"password": "three green bicycles"'
	local https=(curl -sS --fail-with-body --cacert root.pem) members=https://files.example.org
	enter_project https
	block HTTPS yaml >compose.override.yaml
	start_authority
	GRANARY_INIT_SECRET=$secret docker compose up --wait

	"${node[@]}" user create anna
	token=$("${node[@]}" user invite anna | sed -n "s,^$members/#invitation?token=,,p")
	expect '"secret"' "${https[@]}" $members/v1/invitation/accept --json "{\"token\": \"$token\", $password}"
	expect '"secret"' "${https[@]}" $members/v1/login/password --json "{\"name\": \"anna\", $password}"
	expect_failure AccessDenied "${https[@]}" https://s3.example.org:3900/

	echo "-- administration is private"
	expect_failure 'only the pages for members' "${https[@]}" $members/metrics
	expect_failure 'Failed to connect' "${https[@]}" http://files.example.org:3903/readyz
	"${https[@]}" http://127.0.0.1:3903/readyz
	docker compose down --volumes
}

scenario_secret_file() {
	enter_project secret
	block 'One node' yaml >compose.override.yaml
	echo "$secret" >secret.txt
	docker compose up --wait
	put_object 127.0.0.1:3900 first
	docker compose down --volumes
}

scenario_volume_owners() {
	local run=(docker run --rm --cap-drop ALL)
	install -d -o 1000 -g 1000 "$work/mine"
	expect_failure 'user: "65532:65532"' "${run[@]}" --user 1000:1000 "$image"
	expect_failure 'user: "65532:65532"' "${run[@]}" --user 1000:1000 granary:legacy-builder
	expect_failure 'user: "1000:1000"' "${run[@]}" --volume "$work/mine:/data" "$image"
	expect_failure 'user: "1000:1000"' "${run[@]}" --volume "$work/mine:/data" --user 0:0 "$image"

	echo "-- the owner starts a node, which warns that it cannot be reached"
	docker run --detach --name mine --volume "$work/mine:/data" --user 1000:1000 --publish 3900 "$image"
	await sh -c 'docker logs mine 2>&1 | grep "a published port does not reach"'
	docker rm --force mine
	expect_failure 'user: "1000:1000"' docker run --rm --volume "$work/mine:/data" --user 0:0 "$image"
}

# run_version IMAGE [SETTING] replaces the node of compose.yaml.
run_version() {
	echo "services: {granary: {image: '$1', ${2:-}}}" >compose.override.yaml
	docker compose up --wait
}

scenario_upgrade() {
	local node=(docker compose exec -T granary) s3=127.0.0.1:3900 volume=$work/docker/volumes/upgrade_data/_data
	docker build --quiet -t granary:previous-release "$cache/$previous_release"
	enter_project upgrade
	echo "GRANARY_INIT_SECRET=$secret" >.env
	run_version granary:previous-release
	put_object $s3 before

	echo "-- upgrade, rollback, and upgrade for good"
	run_version "$image"
	has_object $s3 before
	put_object $s3 upgraded
	run_version granary:previous-release
	await has_object $s3 upgraded
	put_object $s3 rolled-back
	run_version "$image"
	"${node[@]}" granary upgrade finish
	for name in before upgraded rolled-back; do has_object $s3 $name; done
	docker compose stop

	echo "-- for a volume of root, as the first image made it, the new one names the setting, and changes no owner"
	chown -R 0:0 "$volume"
	expect_failure 'user: "0:0"' docker compose run --rm granary
	[ -z "$(find "$volume" ! -user root)" ] || fail "the owner of the volume has changed"
	run_version "$image" "user: '0:0'"
	has_object $s3 before
	docker compose down --volumes
}

# are_nodes_running checks that the three nodes answer commands, as they will by the time that a person has typed one.
are_nodes_running() {
	local name
	for name in paris lyon lille; do docker compose exec -T $name granary status "$@" || return; done
}

scenario_three_nodes() {
	enter_project three
	follow 'Three nodes' 's/up --detach/& \&\& await are_nodes_running/'
	! grep 'everything stops' "$work/printed" || fail "a new cluster reported no fault tolerance"
	await are_nodes_running --ready
	use_console
	create_key_and_bucket 127.0.0.1:3900 docker compose exec -T paris
	put_object 127.0.0.1:3900 first
	expect "AWS_ENDPOINT_URL='http://127.0.0.1:3910'" docker compose exec -T lyon granary env --key app

	[ ! -e "$work/docker/volumes/three_lyon/_data/granary/granary.toml" ] || fail "the variables were saved in the volume"

	echo "-- a restart as process 1, another image at one node, and a restart of the engine"
	docker compose exec -T lille granary node restart
	sed -i "s/image: .*/image: granary:legacy-builder/" compose-cluster.yaml
	follow 'Upgrade'
	expect legacy-builder docker compose ps lyon
	restart_docker
	await are_nodes_running --ready
	has_object 127.0.0.1:3920 first
	docker compose down --volumes
}

pod_address() { kubectl get pod "$1" -o 'jsonpath={.status.podIP}'; }

are_pods_running() {
	local i
	for i in 0 1 2; do
		grep -q " granary-$i\." /run/hosts/pods && kubectl exec granary-$i -- granary status "$@" || return
	done
}

# check_apply_job upgrades the release with a file for granary apply, and then again without any change.
check_apply_job() {
	local section='Declare keys and buckets in Kubernetes' edit="s|=buckets.toml|=$work/buckets.toml|"
	echo "-- the chart applies a file"
	block "$section" toml >"$work/buckets.toml"
	follow "$section" "$edit"
	grep -q 'create bucket chunks' "$work/printed" || fail "the job has not created the bucket"
	s3 "$(pod_address granary-2):3900/chunks/a" --user "loki:$secret" -T "$work/object"

	kubectl exec granary-0 -- granary bucket lifecycle chunks --expire 60d
	follow "$section" "$edit; /create secret/d"
	grep -q 'Changes applied' "$work/printed" && ! grep -q 'create bucket' "$work/printed" ||
		fail "the second job has not restored the rule"
}

scenario_kubernetes() {
	local i volume
	cd "$repo"
	start_kubernetes "$image"
	serve_pod_names granary-nodes
	for i in 0 1 2 3; do add_volume "volume-$i"; done
	kubectl label namespace default pod-security.kubernetes.io/enforce=restricted

	echo "-- a machine without the topology label gets no pod"
	helm install zoned prod/package/helm/granary --set topologyKey=topology.kubernetes.io/zone,nodes=1 \
		--set persistence.size=1Gi >/dev/null
	await sh -c "kubectl get pod zoned-granary-0 -o yaml | grep 'node affinity'"
	helm uninstall zoned

	echo "-- three pods, which share the only machine"
	echo '[keys.installed]' >"$work/installed.toml"
	follow 'Kubernetes' "s/REPOSITORY/${image%:*}/; /port-forward/d
		s|TAG|& --set-file apply.file=$work/installed.toml --set topologyKey=,persistence.size=1Gi|
		s/TAG\(.*\)/${image#*:}\1 \&\& await are_pods_running/"
	! grep 'everything stops' "$work/printed" || fail "a new cluster reported no fault tolerance"
	await are_pods_running --ready
	curl -sS --fail-with-body "http://$(pod_address granary-1):3903/readyz"
	kubectl wait --for=condition=Complete --timeout=5m job -l app.kubernetes.io/name=granary-apply
	expect installed kubectl exec granary-2 -- granary key list
	create_key_and_bucket "$(pod_address granary-1):3900" kubectl exec -i granary-1 --
	put_object "$(pod_address granary-1):3900" first

	echo "-- a recreated pod, on a volume whose root has lost its group, as after a restore"
	volume=$work/volumes/$(kubectl get pvc data-granary-0 -o 'jsonpath={.spec.volumeName}')
	chown 0:0 "$volume"
	kubectl delete pod granary-0
	await are_pods_running --ready
	expect 'restricted the node key' kubectl logs granary-0
	has_object "$(pod_address granary-0):3900" first

	check_apply_job

	follow 'Kubernetes' '/ console$/!d'
	block 'Kubernetes' | grep port-forward | bash >"$work/logs/port-forward.log" 2>&1 &
	await curl --fail http://127.0.0.1:3903/readyz
	use_console
}
