#!/usr/bin/env bash
# Follows containers.md and replace-minio.md of docs/how-to with a real Docker engine and a real kubelet, without an image
# registry. Run it with make check-containers, which builds bin/release first. ONLY=NAME selects some of the scenarios
# below, separated by commas. source_build takes the longest, because it compiles everything.
#
# It needs root, Debian 12 on amd64 with cgroup v1, micromamba, Python with venv and Chromium. The engine and Kubernetes
# are unpacked in bin/containers, and run in namespaces that end with this script, so nothing is installed or left running.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
repo=$(realpath "$here/../../../..")
cache=$repo/bin/containers
source "$here/sandbox.sh"

scenarios=(one_node https secret_file volume_owners upgrade three_nodes source_build
	minio_{uploads,logs,warehouse,events,ci,testcontainers,move} kubernetes)
[ -z "${ONLY:-}" ] || IFS=, read -ra scenarios <<<"$ONLY"

# is_selected PATTERN reports whether a scenario with a matching name will run.
is_selected() { [[ " ${scenarios[*]} " == *\ $1\ * ]]; }

# fetch_tools unpacks the engine, Kubernetes and their helpers.
fetch_tools() {
	[ ! -e "$cache/complete" ] || return 0
	rm -rf "$cache"/{debs,debian,conda}
	mkdir -p "$cache/debs"
	(cd "$cache/debs" && apt-get -qq download docker.io containerd runc iptables libip4tc2 libip6tc2 \
		libnetfilter-conntrack3 libnfnetlink0 containernetworking-plugins busybox-static dnsmasq-base \
		libnftables1 libnftnl11 libjansson4)
	for deb in "$cache"/debs/*.deb; do dpkg -x "$deb" "$cache/debian"; done
	for suffix in "" -save -restore; do ln -s xtables-legacy-multi "$cache/debian/usr/sbin/iptables$suffix"; done
	micromamba create -qy -p "$cache/conda" -c conda-forge docker-compose etcd kubernetes-helm \
		kubernetes-{server,node,client}=1.34
	touch "$cache/complete"
}

fetch_minio() {
	[ -e "$cache/minio/bin/mc" ] || micromamba create -qy -p "$cache/minio" -c conda-forge \
		minio-server=2025.01.20.14.49.07 minio-client=2025.08.13.08.35.41
}

fetch_testcontainers() {
	[ -e "$cache/python/bin/pip" ] || python3 -m venv "$cache/python"
	"$cache/python/bin/pip" install --quiet 'testcontainers[minio]==4.15.0'
}

previous_release=$(sed -n 's/^\tPreviousRelease = "\(.*\)"/\1/p' "$repo/core/cluster/membership/upgrade.go")

# build_release prepares the build context of a release's image, from its commit.
build_release() {
	[ ! -e "$cache/$1/granary-amd64" ] || return 0
	mkdir -p "$work/source-$1" "$cache/$1"
	git -C "$repo" archive "$(awk -v version="$1" '$1 == version { print $2 }' "$repo/prod/package/releases.txt")" |
		tar -xC "$work/source-$1"
	cp "$work/source-$1/prod/package/container/Dockerfile" "$cache/$1"
	CGO_ENABLED=0 go build -C "$work/source-$1" -trimpath -o "$cache/$1/granary-amd64" ./prod/cmd/granary
}

if [ "${1:-}" != inside ]; then
	tools=(unshare ip curl openssl apt-get micromamba)
	if is_selected '@(one_node|three_nodes|kubernetes)'; then tools+=(node chromium); fi
	for tool in "${tools[@]}"; do
		command -v "$tool" >/dev/null || { echo "not checked: $tool is missing"; exit 0; }
	done
	[ "$(id -u)" = 0 ] || { echo "not checked: this needs root"; exit 0; }
	[ -d /sys/fs/cgroup/memory ] || { echo "not checked: this needs cgroup v1"; exit 0; }

	work=$(mktemp -d)
	trap 'remove_cgroups; rm -rf "$work"' EXIT
	fetch_tools
	if is_selected 'minio_*'; then fetch_minio; fi
	if is_selected minio_testcontainers; then fetch_testcontainers; fi
	if is_selected upgrade; then build_release "$previous_release"; fi
	if is_selected https; then
		go build -C "$repo" -o "$cache/pebble" github.com/letsencrypt/pebble/v2/cmd/pebble # Let's Encrypt's test authority
	fi

	# The namespaces have another home directory, so Go would not find these there.
	GOROOT=$(go env -C "$repo" GOROOT)
	GOMODCACHE=$(go env GOMODCACHE)
	export GOROOT GOMODCACHE
	run_in_namespaces "$here/run.sh" inside "$work"
	exit
fi

work=$2
source "$here/images.sh"
source "$here/scenarios.sh"
source "$here/minio.sh"
trap '[ $? = 0 ] || show_logs' EXIT
isolate_machine
start_containerd
start_docker
build_images

for scenario in "${scenarios[@]}"; do
	echo "== $scenario"
	"scenario_$scenario"
done
echo "== all scenarios passed"
