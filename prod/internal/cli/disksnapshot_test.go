package cli

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"granary/prod/internal/storage/diskfs"
)

// makeDirOnOtherDevice returns a temporary directory that is not on the file system of dir, or skips the test.
func makeDirOnOtherDevice(t *testing.T, dir string) string {
	const parent = "/dev/shm"
	var here, there syscall.Stat_t
	total, free, err := diskfs.UsableSpace(parent, 0)
	if err != nil || free < total/4 || syscall.Stat(dir, &here) != nil || syscall.Stat(parent, &there) != nil ||
		here.Dev == there.Dev {
		t.Skipf("%s is not a second file system with free space", parent)
	}
	other, err := os.MkdirTemp(parent, "granary-test-")
	if err != nil {
		t.Skip(err)
	}
	t.Cleanup(func() { os.RemoveAll(other) })
	return other
}

// TestRebuildLostDataDirectory follows the recovery guide with a real encrypted node. After its snapshot, the node
// gets a new master key and another disk, and then loses everything but these and its first disk.
func TestRebuildLostDataDirectory(t *testing.T) {
	s := newSandbox(t)
	disks := makeDirOnOtherDevice(t, s.dir)
	s.run("umask 077; granary config keygen > key; granary config keygen > new; " +
		"mkdir files; seq 3000 > files/small; seq 300000 > files/large")
	s.env = append(s.env, "GRANARY_ENCRYPTION_KEY_FILE="+s.dir+"/key", "GRANARY_DATA_DISKS="+disks+"/a")
	s.startSingleNode("oak")
	s.run("granary key create reader")
	s.run("granary bucket create photos")
	secret := s.clientSettings("reader")["AWS_SECRET_ACCESS_KEY"]
	s.run("granary import files photos; granary snapshot create")
	s.stopNode("oak")

	s.run("umask 077; cat new key > both; mv both key; mkdir -p " + disks + "/b/allow-unmounted")
	s.env[len(s.env)-1] += "," + disks + "/b"
	s.startNode("oak", "granary server")
	s.nodes["oak"].awaitOutput("the older keys can be removed")
	s.nodes["oak"].signal(syscall.SIGKILL)
	s.nodes["oak"].awaitExit()

	s.run("mv new key; rm -r oak; mkdir oak; cp " + disks + "/a/snapshot/node/granary.toml oak")
	s.find(`When it starts, it pauses lifecycle rules`,
		"granary snapshot restore "+s.find(`disk-\S+`, "granary snapshot list"))
	s.startNode("oak", "granary server")
	s.awaitSettled()
	vars := s.clientSettings("reader")
	client, err := minio.New(strings.TrimPrefix(vars["AWS_ENDPOINT_URL"], "http://"), &minio.Options{
		Region: "us-east-1",
		Creds:  credentials.NewStaticV4(vars["AWS_ACCESS_KEY_ID"], secret, ""),
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"small", "large"} {
		if err := client.FGetObject(t.Context(), "photos", name, s.dir+"/"+name, minio.GetObjectOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	s.run("cmp small files/small; cmp large files/large; granary snapshot create")
}
