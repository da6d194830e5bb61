# Runs Docker and a one-node Kubernetes in private namespaces. It is sourced by run.sh, which sets cache and work.

controllers=(cpu cpuacct cpuset memory devices freezer blkio pids systemd)
cgroups=()

# run_in_namespaces COMMAND... runs a command as process 1 of new namespaces, below new cgroups.
run_in_namespaces() {
	local controller dir
	for controller in "${controllers[@]}"; do
		dir=/sys/fs/cgroup/$controller$(grep -E "[:,=]$controller[:,]" /proc/self/cgroup | cut -d: -f3)/granary-check-$$
		mkdir -p "$dir"
		cgroups+=("$dir")
		if [ "$controller" = cpuset ]; then
			for file in cpuset.{cpus,mems}; do cat "$dir/../$file" >"$dir/$file"; done
		fi
	done
	(
		for dir in "${cgroups[@]}"; do echo $BASHPID >"$dir/cgroup.procs"; done
		exec unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc "$@"
	)
}

# remove_cgroups waits for the kernel to release the cgroups of run_in_namespaces, and removes them.
remove_cgroups() {
	local dir
	for dir in "${cgroups[@]}"; do
		[ ! -d "$dir" ] || await find "$dir" -depth -type d -exec rmdir {} +
	done
}

# await COMMAND... repeats a command until it succeeds, for about three minutes.
await() {
	local deadline=$((SECONDS + 180))
	while ((SECONDS < deadline)); do
		if "$@" &>/dev/null; then return 0; fi # in a trap, a bare return gives the status of the script
		sleep 2
	done
	echo "timed out: $*" >&2
	"$@"
}

# start_daemon PROGRAM ARGUMENT... starts a program in the background, with its own log.
start_daemon() { "$@" >>"$work/logs/$1.log" 2>&1 & }

show_logs() {
	local container
	tail -n 5 "$work"/logs/*.log
	find /var/log/pods -name '*.log' -exec tail -v -n 20 {} + 2>/dev/null || true
	for container in $(docker ps --all --quiet); do docker logs --tail 20 "$container"; done
} >&2

# isolate_machine gives the namespaces their own system directories and network, and puts the tools on the path.
isolate_machine() {
	local name copy
	export PATH=$cache/conda/bin:$cache/debian/usr/bin:$cache/debian/usr/sbin:$PATH HOME=$work
	export LD_LIBRARY_PATH=$cache/debian/usr/lib/x86_64-linux-gnu
	export XTABLES_LIBDIR=$LD_LIBRARY_PATH/xtables KUBECONFIG=$work/kubeconfig DOCKER_BUILDKIT=1
	export COMPOSE_PROGRESS=quiet
	unset {http,https}_proxy {HTTP,HTTPS}_PROXY DOCKER_{HOST,CONFIG,CONTEXT}
	mkdir -p "$work/logs" "$work/.docker/cli-plugins"
	ln -s "$cache/conda/bin/docker-compose" "$work/.docker/cli-plugins/"

	mount -t sysfs sysfs /sys
	mount -t tmpfs tmpfs /sys/fs/cgroup
	mount -t tmpfs tmpfs /run
	for name in "${controllers[@]}"; do
		mkdir "/sys/fs/cgroup/$name"
		mount -t cgroup -o "${name/systemd/none,name=systemd}" cgroup "/sys/fs/cgroup/$name"
	done
	for name in etc var opt; do
		copy=$work/overlays/$name
		mkdir -p "$copy"/{upper,work}
		mount -t overlay -o "lowerdir=/$name,upperdir=$copy/upper,workdir=$copy/work" overlay "/$name"
	done

	# These settings belong to no namespace, and the kubelet would change them for the whole machine.
	for name in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
		copy=/run/${name//\//-}
		cat "/proc/sys/$name" >"$copy"
		mount --bind "$copy" "/proc/sys/$name"
	done
	mount --make-rshared /

	# Kubernetes needs a default route, although it leads nowhere.
	ip link add uplink type veth peer name nowhere
	ip address add 10.99.0.1/24 dev uplink
	for name in lo uplink nowhere; do ip link set $name up; done
	ip route add default via 10.99.0.2
}

# start_containerd starts the runtime that Docker and the kubelet share.
start_containerd() {
	mkdir "$work/cni"
	cat >"$work/cni/10-pods.conflist" <<-END
		{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isGateway": true,
		"hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.88.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
	END
	cat >"$work/containerd.toml" <<-END
		version = 2
		root = "$work/containerd"
		[plugins."io.containerd.grpc.v1.cri"]
		sandbox_image = "pause:local"
		restrict_oom_score_adj = true
		disable_apparmor = true
		cni = {bin_dir = "$cache/debian/usr/lib/cni", conf_dir = "$work/cni"}
	END
	start_daemon containerd --config "$work/containerd.toml"
	await ctr version
}

start_docker() {
	start_daemon dockerd --containerd /run/containerd/containerd.sock --data-root "$work/docker"
	dockerd_pid=$!
	await docker info
}

# restart_docker stops the engine as a shutdown of the machine would, and starts it again.
restart_docker() {
	kill $dockerd_pid
	wait $dockerd_pid
	start_docker
}

# start_kubernetes IMAGE starts the control plane and a kubelet that has an image of the Docker engine.
start_kubernetes() {
	mkdir "$work/pause"
	cp "$cache/debian/bin/busybox" "$work/pause"
	printf '%s\n' 'FROM scratch' 'COPY busybox /' 'ENTRYPOINT ["/busybox", "sleep", "100000"]' >"$work/pause/Dockerfile"
	docker build --quiet -t pause:local "$work/pause"
	docker save pause:local "$1" | ctr --namespace k8s.io images import -
	iptables -P FORWARD ACCEPT # Docker has set the policy to DROP

	start_control_plane
	cat >"$work/kubelet.yaml" <<-END
		apiVersion: kubelet.config.k8s.io/v1beta1
		kind: KubeletConfiguration
		authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
		authorization: {mode: AlwaysAllow}
		cgroupsPerQOS: false
		enforceNodeAllocatable: []
		clusterDNS: [10.99.0.1]
		clusterDomain: cluster.local
		resolvConf: ""
		makeIPTablesUtilChains: false
		imageGCHighThresholdPercent: 100
		evictionHard: {nodefs.available: "1%"}
		featureGates: {KubeletInUserNamespace: true}
	END
	start_daemon kubelet --config "$work/kubelet.yaml" --kubeconfig "$KUBECONFIG" --root-dir "$work/kubelet" \
		--hostname-override machine --node-ip 10.99.0.1
	await kubectl wait --for=condition=Ready node/machine
}

start_control_plane() {
	local token key=$work/service-accounts.key
	token=$(openssl rand -hex 16)
	openssl ecparam -name prime256v1 -genkey -noout -out "$key"
	echo "$token,admin,admin,system:masters" >"$work/tokens.csv"
	kubectl config set-cluster check --server https://127.0.0.1:6443 --insecure-skip-tls-verify
	kubectl config set-credentials admin --token "$token"
	kubectl config set-context check --cluster check --user admin
	kubectl config use-context check

	start_daemon etcd --data-dir /run/etcd
	start_daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir "$work/certificates" \
		--token-auth-file "$work/tokens.csv" --authorization-mode RBAC --kubelet-preferred-address-types InternalIP \
		--service-account-{key-file,signing-key-file}="$key" --service-account-issuer https://check
	await kubectl get --raw /readyz

	local options=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
	local loops=statefulset,persistentvolume-binder,endpointslice,serviceaccount,disruption,nodelifecycle
	start_daemon kube-controller-manager "${options[@]}" --controllers $loops,pvc-protection,pv-protection,job,garbagecollector
	start_daemon kube-scheduler "${options[@]}"
}

# serve_pod_names SERVICE resolves the names of the pods behind a headless service, in place of CoreDNS.
serve_pod_names() {
	local format="{range .items[*].endpoints[*]}{.addresses[0]} {.hostname}.$1.default.svc.cluster.local{'\n'}{end}"
	mkdir /run/hosts
	start_daemon dnsmasq --keep-in-foreground --user=root --no-resolv --no-hosts --hostsdir=/run/hosts --local=/#/ \
		--listen-address=10.99.0.1 --bind-interfaces
	local dnsmasq_pid=$!
	while sleep 3; do
		kubectl get endpointslices -l "kubernetes.io/service-name=$1" -o "jsonpath=$format" >/run/pods || continue
		cmp -s /run/pods /run/hosts/pods || { cp /run/pods /run/hosts/pods; kill -HUP $dnsmasq_pid; }
	done &
}

# add_volume NAME creates a persistent volume in the work directory. Its type is local, because the kubelet does not
# apply fsGroup to hostPath.
add_volume() {
	mkdir -p "$work/volumes/$1"
	kubectl apply -f - <<-END
		apiVersion: v1
		kind: PersistentVolume
		metadata: {name: $1}
		spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], local: {path: $work/volumes/$1}, nodeAffinity:
		  {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}
	END
}
