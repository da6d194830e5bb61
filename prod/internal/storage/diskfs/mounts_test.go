package diskfs

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLookUpMount(t *testing.T) {
	const table = `30 29 0:40 /granary /data rw - fuse.shfs shfs rw,user_id=0
29 1 0:26 / / rw,relatime shared:1 - zfs rpool/ROOT/pve-1 rw,xattr
31 29 0:41 / /tank rw shared:2 master:1 - zfs tank rw
32 31 0:42 / /tank/my\040files rw - zfs tank/my\040files rw
33 29 0:43 / /tank2 rw - zfs tank2/a rw
34 29 0:44 /one /mnt/one rw - btrfs /dev/sdb rw,subvol=/one
35 29 0:44 /two /mnt/two rw - btrfs /dev/sdb rw,subvol=/two
36 29 0:45 / /mnt/nas rw - autofs systemd-1 rw
37 36 0:46 / /mnt/nas rw - nfs4 nas:/export rw
38 29 0:47 / /srv/pool rw - fuse.mergerfs 1:2 rw
39 38 8:33 / /srv/pool/disk rw - ext4 /dev/sdc1 rw
40 29 0:48 / /desktop rw - fuse.grpcfuse grpcfuse rw
`
	original := MountTable
	t.Cleanup(func() { MountTable = original })
	MountTable = filepath.Join(t.TempDir(), "mountinfo")
	if err := os.WriteFile(MountTable, []byte(table), 0o600); err != nil {
		t.Fatal(err)
	}

	for path, want := range map[string]struct {
		pool              string
		isUnion, isRemote bool
	}{
		"":                       {},
		"/var/lib":               {pool: "rpool"},
		"/data/granary":          {isUnion: true},
		"/database":              {pool: "rpool"},
		"/tank":                  {pool: "tank"},
		"/tank/my files/granary": {pool: "tank"},
		"/tank2":                 {pool: "tank2"},
		"/mnt/one":               {pool: "0:44"},
		"/mnt/two":               {pool: "0:44"},
		"/mnt/nas/granary":       {isRemote: true},
		"/srv/pool/granary":      {isUnion: true},
		"/srv/pool/disk/granary": {},
		"/desktop":               {},
	} {
		got := LookUpMount(path)
		if got.Pool != want.pool || got.IsUnion() != want.isUnion || got.IsRemote() != want.isRemote {
			t.Errorf("%q is on %+v, want %+v", path, got, want)
		}
	}
}
