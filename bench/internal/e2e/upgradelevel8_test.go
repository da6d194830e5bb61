package e2e

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"granary/bench/content"
	"granary/bench/internal/proctest"
	"granary/core/api/admin/bucketapi"
)

const (
	chosenBucket      = "chosen"
	importedBucket    = "imported"
	upgradePassphrase = "a passphrase for tests"
)

// importedText compresses well, and is too short to be split into chunks that a backup could deduplicate.
var importedText = bytes.Repeat([]byte("compressible\n"), 80_000)

// prepareLevel8 tries the features of level 8 before the upgrade is finished. A rollback notices what they store.
func (c *populatedCluster) prepareLevel8() {
	t, first := c.t, c.Nodes[0]
	makeBucket(t, t.Get(c.S3Client(0)), chosenBucket)
	expectRefusal(t, first, "is not finished", "bucket", "alias", chosenBucket, "nickname")
	t.Command(first, "bucket", "consistency", chosenBucket, "read-after-write")
	c.expectChosenBucket("read-after-write")
}

// useLevel8 checks the new default consistency, chooses the former one again, and reads through an alias.
func (c *populatedCluster) useLevel8() {
	t, first := c.t, c.Nodes[0]
	c.expectChosenBucket("monotonic")
	t.Command(first, "bucket", "consistency", chosenBucket, "read-after-write")
	t.Command(first, "bucket", "alias", chosenBucket, "nickname")
	c.expectChosenBucket("read-after-write", "nickname")

	clients, v := t.Clients(c.Cluster), content.Content{ID: 1, Size: 100}
	putObject(t, clients[1], "nickname", "key", v)
	expectObject(t, clients[2], chosenBucket, "key", v)
}

// expectChosenBucket checks the consistency and the aliases that the first node reports for chosenBucket.
func (c *populatedCluster) expectChosenBucket(consistency string, aliases ...string) {
	info := c.t.Get(c.t.Query[bucketapi.Bucket](c.Nodes[0], "bucket", "info", chosenBucket))
	if info.Consistency != consistency || !slices.Equal(info.Aliases, aliases) {
		c.t.Errorf("the bucket has %s and the aliases %q, want %s and %q", info.Consistency, info.Aliases, consistency,
			aliases)
	}
}

// backUpImport imports importedText, whose copy must get no mark yet, and returns a backup that has compressed it.
func (c *populatedCluster) backUpImport() (backup string) {
	t, first := c.t, c.Nodes[0]
	backup, source := filepath.Join(t.Dir, "backup"), t.Get(os.MkdirTemp(t.Dir, "source"))
	c.runBackup("create", backup, "--new", "--allow-local")
	before := sumPackSizes(t, backup)

	t.Must(os.WriteFile(filepath.Join(source, "file"), importedText, 0o600))
	makeBucket(t, t.Get(c.S3Client(0)), importedBucket)
	t.Command(first, "import", source, importedBucket)
	c.runBackup("create", backup)
	if growth := sumPackSizes(t, backup) - before; growth <= 0 || growth > int64(len(importedText)/2) {
		t.Errorf("%d bytes of text have added %d bytes to the backup", len(importedText), growth)
	}
	return backup
}

// restoreImport checks that the first node's binary restores the file of backUpImport.
func (c *populatedCluster) restoreImport(backup string) {
	t, files := c.t, filepath.Join(c.t.Dir, "restored")
	c.runBackup("restore", backup, importedBucket, "--to", files)
	if got := t.Get(os.ReadFile(filepath.Join(files, importedBucket, "file"))); !bytes.Equal(got, importedText) {
		t.Errorf("the restored file has %d bytes, which differ from the %d saved ones", len(got), len(importedText))
	}
}

// runBackup runs a backup command with the first node's binary.
func (c *populatedCluster) runBackup(args ...string) {
	t, n := c.t, c.Nodes[0]
	t.Get(runWithInput(t.Context(), n.Binary(), n.Env(), upgradePassphrase, append([]string{"backup"}, args...)...))
}

// sumPackSizes returns the size in bytes of a backup's packs of content, whose paths begin with p.
func sumPackSizes(t *proctest.T, backup string) (sum int64) {
	t.Must(fs.WalkDir(os.DirFS(backup), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && strings.HasPrefix(name, "p") {
			sum += t.Get(entry.Info()).Size()
		}
		return err
	}))
	return sum
}
