# rclone. Sourced by main.sh; ../DESIGN.md says what the functions do.
export RCLONE_CONFIG=/dev/null RCLONE_CONFIG_G_TYPE=s3 RCLONE_CONFIG_G_PROVIDER=Other RCLONE_CONFIG_G_ENV_AUTH=true \
	RCLONE_CONFIG_G_ENDPOINT=$AWS_ENDPOINT_URL RCLONE_CONFIG_G_REGION=$AWS_REGION
rclone() { "$CACHE/bin/rclone" "$@"; }

version() { rclone version | sed -n 's/^rclone v\([^-]*\).*/\1/p'; }
put() { rclone copy "$1" "g:$BUCKET/$2"; }
list() { rclone lsf --recursive --files-only "g:$BUCKET/$1"; }
get() { rclone copy "g:$BUCKET/$1" "$2"; }
move() { rclone move "g:$BUCKET/$1" "g:$BUCKET/$2"; }
copy() { rclone copy "g:$BUCKET/$1" "g:$BUCKET/$2"; }
delete() { rclone purge "g:$BUCKET/$1"; }
recover() { rclone copy --s3-version-at "$1" "g:$BUCKET/$2" "$3"; }
