#!/usr/bin/env bash
# Checks the Helm chart without Kubernetes: lints it, validates the rendered settings with a granary binary, and
# forms a cluster of three local processes with those settings and the commands of NOTES.txt. It also runs the command
# of the job that applies a file, as an installation and an upgrade would.
#   check.sh GRANARY [FIRST_PORT]
set -euo pipefail
granary=$(realpath "$1") port=${2:-21390} chart=$(dirname "$0")/granary
tmp=$(mktemp -d) pids=()
trap 'kill "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$tmp"' EXIT

helm lint --strict "$chart"
if helm template granary "$chart" --set nodes=2 >/dev/null 2>&1; then echo "two nodes were accepted"; exit 1; fi
printf 'persistence: {size: 256Mi}\nsettings: {s3.region: eu-west-1, s3.max_buckets: 1000}\n' >"$tmp/values.yaml"
helm template granary "$chart" -f "$tmp/values.yaml" >"$tmp/rendered.yaml"

! grep -q 'kind: Job' "$tmp/rendered.yaml" || { echo "there is a job without a file"; exit 1; }
if helm template granary "$chart" --set apply.secretName=s >/dev/null 2>&1; then echo "a Secret was ignored"; exit 1; fi

# A ConfigMap holds only text. Without a backslash, the dot in a file's name makes a map.
for values in apply.file.keys=x apply.file=x,apply.extraFiles.all.json=x; do
	if helm template granary "$chart" --set "$values" >/dev/null 2>&1; then echo "$values was accepted"; exit 1; fi
done

# helm upgrade --reuse-values omits the defaults that the installed release did not have.
helm template granary "$chart" --set apply=null >/dev/null
helm template granary "$chart" --set apply.file=x,apply.extraFiles=null,apply.secretName=null,apply.resources=null >/dev/null

cat >"$tmp/first.toml" <<'END'
[users.app]
policy = "all.json"

[keys.app]
user = "app"
secret_env = "APP_SECRET"

[buckets.first]
owner = "user/app"
END
printf '[buckets.second]\nowner = "user/app"\n' | cat "$tmp/first.toml" - >"$tmp/second.toml"
echo '{"Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}}' >"$tmp/all.json"

# render_job NAME renders the job for NAME.toml, and unpacks its ConfigMap in the directory NAME.
render_job() {
	local file content
	local values=(--set-file "apply.file=$tmp/$1.toml,apply.extraFiles.all\.json=$tmp/all.json" --set apply.secretName=keys)
	helm lint --quiet --strict "$chart" "${values[@]}"
	helm template granary "$chart" --show-only templates/apply.yaml "${values[@]}" >"$tmp/$1.yaml"
	mkdir "$tmp/$1"
	sed -nE '/^data:/,/^---/ { s/\\"/"/g; s/^  "?([a-z.]+)"?: "(.*)"$/\1 \2/p }' "$tmp/$1.yaml" |
		while read -r file content; do printf %b "$content" >"$tmp/$1/$file"; done
}
# run_job NAME runs the command of that job, with the volume of the first pod and the variable of the Secret.
run_job() {
	local args
	grep -q 'claimName: data-granary-0}' "$tmp/$1.yaml"
	grep -q 'secretRef: {name: "keys"}' "$tmp/$1.yaml"
	IFS=', ' read -ra args < <(sed -nE "s| /apply/| $tmp/$1/|; s/^ *args: \[(.*)\]$/\1/p" "$tmp/$1.yaml")
	exec env -i GRANARY_DATA_DIR="$tmp/granary-0" APP_SECRET=secret-from-the-secret "$granary" "${args[@]}"
}
render_job first
render_job second
[ "$(grep -hm1 '^  name:' "$tmp"/{first,second}.yaml | uniq | wc -l)" = 2 ] || { echo "a job would be changed"; exit 1; }
grep -q '^ *fsGroup: 65532' "$tmp/first.yaml" && ! grep -q 'persistentVolumeClaim.*readOnly' "$tmp/first.yaml" ||
	{ echo "a job that mounts the volume first would leave it unwritable for the node"; exit 1; }

# pod N COMMAND... runs a command in the environment that Kubernetes gives to pod N.
pod() {
	local name=granary-$1 settings
	mapfile -t settings < <(sed -nE 's/^ *- \{name: (GRANARY_\w+), value: "(.*)"\}$/\1=\2/p' "$tmp/rendered.yaml" |
		sed "s/\$(GRANARY_NODE_NAME)/$name/")
	exec env -i GRANARY_NODE_NAME="$name" GRANARY_DATA_DIR="$tmp/$name" "${settings[@]}" "${@:2}"
}
# node N ARGS... runs granary as pod N, with addresses on loopback.
node() {
	local peers=127.0.0.1:$((port + 2 * $1)) s3=127.0.0.1:$((port + 2 * $1 + 1))
	pod "$1" GRANARY_PEERS_LISTEN="$peers" GRANARY_PEERS_ADVERTISE="$peers" GRANARY_S3_LISTEN="$s3" \
		GRANARY_ADMIN_LISTEN=127.0.0.1:0 "$granary" "${@:2}"
}
await() {
	for _ in $(seq 60); do if (node "$@") >/dev/null 2>&1; then return; fi; sleep 1; done
	cat "$tmp"/*.log
	(node "$@")
}

(pod 0 "$granary" config check)
(pod 0 "$granary" config show) >"$tmp/config"
grep -q 'granary-0.granary-nodes:3901' "$tmp/config"
grep -q 'eu-west-1' "$tmp/config"

run_job first >"$tmp/job" & # as in an installation, it starts before the cluster exists
pids+=($!)
for i in 0 1 2; do
	node "$i" server >"$tmp/$i.log" 2>&1 &
	pids+=($!)
done
for i in 0 1 2; do await "$i" status; done
(node 0 init --replicas 3) >"$tmp/init"
mapfile -t tokens < <(grep -oE 'granary join [^ ]{30,}' "$tmp/init" | cut -d' ' -f3)
for i in 1 2; do (node "$i" join "${tokens[i - 1]}") >/dev/null; done
for i in 0 1 2; do await "$i" status --ready; done
(node 0 key create me --create-buckets) >/dev/null
echo "the chart's settings and commands form a cluster"

wait "${pids[0]}"
(run_job second) >>"$tmp/job"
(node 1 key info app --show-secret) >"$tmp/key"
grep -q secret-from-the-secret "$tmp/key"
[ "$(grep -o 'create bucket [a-z]*' "$tmp/job" | xargs)" = "create bucket first create bucket second" ]
echo "the chart's job applies its file at an installation and at an upgrade"
