# Makes the images that users would pull from a registry, from programs on this machine. It is sourced by run.sh.

# import_image NAME INSTRUCTION... makes an image of the directory $work/root and a shell, and removes the directory.
import_image() {
	local root=$work/root name=$1 applet
	shift
	install -D "$cache/debian/bin/busybox" "$root/bin/busybox"
	for applet in $("$root/bin/busybox" --list | grep -vx busybox); do ln -s busybox "$root/bin/$applet"; done
	mkdir -m 1777 "$root/tmp"
	tar -cC "$root" . | docker import --change 'ENV HOME=/tmp' "${@/#/--change=}" - "$name"
	rm -rf "$root"
}

# add_programs FILE... copies programs and their shared libraries to $work/root.
add_programs() {
	install -D -t "$work/root/usr/bin" "$@"
	{ env -u LD_LIBRARY_PATH ldd "$@" 2>/dev/null || true; } | grep -oP '/\S+(?= \(0x)' | sort -u |
		xargs cp --dereference --parents -t "$work/root"
}

# build_minio_images makes stand-ins for MinIO's two images, with the real programs and the same entry points.
build_minio_images() {
	local clients=("$cache/minio/bin/mc" "$(command -v curl)")
	add_programs "${clients[@]}"
	import_image minio/mc 'ENTRYPOINT ["mc"]'
	add_programs "${clients[@]}" "$cache/minio/bin/minio"
	import_image minio/minio 'ENTRYPOINT ["minio"]'
}

# build_go_image NAME makes an image with this machine's Go toolchain. Like the public one, it has no modules and no build
# cache. It downloads modules from this machine's module cache, which has the layout of a module proxy.
build_go_image() {
	local proxy=10.99.0.1:8080
	PATH=$cache/debian/bin:$PATH start_daemon busybox httpd -f -p $proxy -h "$GOMODCACHE/cache/download"
	mkdir "$work/root"
	cp -r --dereference --preserve=mode "$GOROOT" "$work/root/go"
	import_image "$1" "ENV PATH=/go/bin:/bin GOTOOLCHAIN=local GOPROXY=http://$proxy"
}
