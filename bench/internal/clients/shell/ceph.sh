#!/usr/bin/env bash
# Runs Ceph's S3 gateway with one monitor and one OSD that keeps its data in memory, all on loopback:
# ceph.sh DIRECTORY S3_ADDRESS MONITOR_ADDRESS, with the user's credentials in ACCESS_KEY and SECRET_KEY.
set -euo pipefail
dir=$1 fsid=$(cat /proc/sys/kernel/random/uuid)
mkdir -p "$dir/mon" "$dir/osd"
export CEPH_CONF=$dir/ceph.conf
cat >"$CEPH_CONF" <<END
[global]
fsid = $fsid
mon host = v2:$3
public addr = 127.0.0.1
cluster addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
run dir = $dir
crash dir = $dir
admin socket =
log file = $dir/\$name.log
mon cluster log file = $dir/cluster.log
mon data = $dir/mon
mon allow pool size one = true
osd data = $dir/osd
osd objectstore = memstore
osd crush chooseleaf type = 0
osd pool default size = 1
osd pool default pg num = 8
osd pool default pgp num = 8
rgw frontends = beast endpoint=$2
rgw data = $dir
[mon.a]
public addr = v2:$3
END

# The gateway takes this process's place, so the other daemons end with it.
ceph-mon --id a --mkfs
setpriv --pdeathsig KILL ceph-mon --id a --foreground &
ceph osd create
ceph-osd --id 0 --mkfs
setpriv --pdeathsig KILL ceph-osd --id 0 --foreground &
radosgw-admin user create --uid test --display-name test --access-key "$ACCESS_KEY" --secret-key "$SECRET_KEY" >/dev/null
exec radosgw --foreground --ms-mon-client-mode crc # its default needs authentication
