#!/usr/bin/env bash
# Runs a command with one set of S3 clients first on the PATH: with-clients.sh debian|newest FOLDER COMMAND...
#
# Readers follow the guide with their distribution's clients or with the latest ones, which can be years apart. The
# latest ones are deliberately not pinned. They are installed afresh in FOLDER/newest.
set -euo pipefail
clients=$1
folder=$(realpath -m "$2/$clients")

case $clients in
debian)
	packages=(awscli python3-boto3 rclone restic s3cmd)
	dpkg --status "${packages[@]}" >/dev/null 2>&1 || { apt-get update -q && apt-get install -qy "${packages[@]}"; }
	mkdir -p "$folder/bin"
	ln -sf /usr/bin/{aws,python3,rclone,restic,s3cmd} "$folder/bin"
	;;
newest)
	rm -rf "$folder"
	python3 -m venv "$folder"
	"$folder/bin/pip" install --quiet --disable-pip-version-check boto3 s3cmd
	micromamba create --quiet --yes --prefix "$folder/conda" --override-channels --channel conda-forge awscli restic
	ln -s "$folder"/conda/bin/{aws,restic} "$folder/bin"
	GOBIN=$folder/bin go install github.com/rclone/rclone@latest
	;;
*)
	echo "unknown set of clients \"$clients\": use debian or newest" >&2
	exit 2
	;;
esac

# The tests skip a client that does not start, so that must fail here.
export PATH=$folder/bin:$PATH
aws --version
python3 -c 'import boto3; print("boto3", boto3.__version__)'
rclone version | sed -n 1p
restic version
s3cmd --version
exec "${@:3}"
