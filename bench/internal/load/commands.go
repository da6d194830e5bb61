package load

import (
	"archive/tar"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"

	"granary/bench/cluster"
	"granary/bench/content"
	"granary/bench/report"
)

const sourcesSize = 96 << 20

// writeFiles fills the folder "files" with two random files of 128 MiB, or about half of 96 MiB of Go's sources. It
// returns their number.
func (t *trial) writeFiles() (count int) {
	write := func(name string, data []byte) {
		path := filepath.Join(t.dir, "files", name)
		check(os.MkdirAll(filepath.Dir(path), 0o700))
		check(os.WriteFile(path, data, 0o600))
		check(os.Chtimes(path, time.Time{}, time.Unix(1e9, 0))) // a recent file may be read again in case it changes
		count++
	}
	if t.isLarge {
		write("a", t.randomBytes("file", 0, 128<<20))
		write("b", t.randomBytes("file", 1, 128<<20))
		return count
	}
	archive := tar.NewReader(bytes.NewReader(must(content.GoSources(t.ctx, sourcesSize))))
	for random := rand.New(t.random("files", 0)); ; {
		header, err := archive.Next()
		data, readErr := io.ReadAll(archive)
		if err != nil || readErr != nil { // the archive ends in the middle of a file
			return count
		}
		if random.IntN(2) == 0 && strings.HasSuffix(header.Name, ".go") {
			write(header.Name, data)
		}
	}
}

// cli returns an operation that runs a command of a store's first node.
func (t *trial) cli(c *cluster.Cluster, line string) func(int) error {
	env := append(c.Nodes[0].Env(), "GRANARY_PASSPHRASE="+password, "GRANARY_BACKUP_ALLOW_LOCAL=1")
	return t.command(env, append([]string{c.Nodes[0].Binary()}, strings.Fields(line)...)...)
}

// cliWithKey is like cli for a command that takes the key of another store, whose secret it reads from its input.
func (t *trial) cliWithKey(c, other *cluster.Cluster, line string) func(int) error {
	script := fmt.Sprintf(`echo %s | "$0" %s --key %s`, other.Key.Secret, line, other.Key.ID)
	return t.command(c.Nodes[0].Env(), "sh", "-c", script, c.Nodes[0].Binary())
}

func measureCommands(t *trial) {
	c := t.startStore(t.System, 1, cluster.Options{})
	t.measure("status", 10, t.cli(c, "status"))
	t.measure("bucket list", 10, t.cli(c, "bucket list"))
	t.measure("key create", 10, func(i int) error { return t.cli(c, fmt.Sprint("key create k", i))(0) })
	t.recordMemory(c)
}

// measureBackup compares the backup of a node, whose CPU time counts, with restic's of the same files in a folder.
func measureBackup(t *trial) {
	t.writeFiles()
	var c *cluster.Cluster
	if t.isGranary() {
		c = t.startStore(t.System, 1, cluster.Options{})
		check(t.cli(c, "import files "+bucket)(0))
	}
	env := []string{"RESTIC_REPOSITORY=saved", "RESTIC_PASSWORD=" + password, "PATH=" + os.Getenv("PATH")}
	for i, task := range []struct{ name, granary, restic string }{
		{"first run", "create saved --new", "init && restic backup files"},
		{"unchanged run", "create saved", "backup files"},
		{"restore to a folder", "restore saved --to restored", "restore latest --target restored"},
		{"check", "check saved", "check --read-data"},
		{"prune", "prune saved --keep 1", "forget --keep-last 1 --prune"},
	} {
		op := t.command(env, "sh", "-c", "restic "+task.restic)
		if c != nil {
			op = t.cli(c, "backup "+task.granary)
		}
		t.measure(task.name, 1, op)
		if i == 0 { // later runs add a reserve of free space
			t.Record("stored, MB", float64(must(cluster.DirectoryBytes(t.dir+"/saved")))/1e6)
		}
	}
}

// measureBulk measures the commands and jobs that go through a whole bucket. rclone works between nodes of the current
// build, so only the tool differs.
func measureBulk(t *trial) {
	count, system := t.writeFiles(), t.System
	if !t.isGranary() {
		system = report.Current
	}
	c, other := t.startStore(system, 1, cluster.Options{}), t.startStore(system, 1, cluster.Options{})
	s3 := t.createBucket(c)
	t.createBucket(other)
	var env []string
	for name, store := range map[string]*cluster.Cluster{"ONE": c, "OTHER": other} {
		for _, setting := range []string{"TYPE=s3", "PROVIDER=Other", "ENDPOINT=http://" + store.Nodes[0].S3,
			"ACCESS_KEY_ID=" + store.Key.ID, "SECRET_ACCESS_KEY=" + store.Key.Secret} {
			env = append(env, "RCLONE_CONFIG_"+name+"_"+setting)
		}
	}
	compare := func(task string, granary func(int) error, rclone string) {
		if !t.isGranary() {
			granary = t.command(env, append([]string{*t.Binaries[rclonePeer]}, strings.Fields(rclone)...)...)
		}
		t.measure(task, 1, granary)
	}
	const sync = "sync --fast-list --checksum "
	for _, run := range []string{"first", "unchanged"} {
		compare(run+" import of a folder", t.cli(c, "import files load"), sync+"files one:load")
		compare(run+" import from S3", t.cliWithKey(other, c, "import http://"+c.Nodes[0].S3+" load"),
			sync+"one:load other:load")
	}
	compare("verify --full", t.cli(c, "verify load --full --wait"), "hashsum md5 --download one:load")
	if !t.isGranary() {
		return
	}

	link := must(s3.Presign(t.ctx, "GET", bucket, "", time.Hour, url.Values{"x-granary-zip": {""}}))
	zip := must(http.NewRequestWithContext(t.ctx, "GET", link.String(), nil))
	t.measure("ZIP download", 1, func(int) error { return fetch(zip, http.StatusOK, -1) })
	t.measureReplication(c, count)
	t.measure("website publish", 1, t.cli(other, "website publish files site"))
	t.measure("delete a full bucket", 1, t.cli(other, "bucket delete load --with-contents --yes"))
	check(c.Stop(t.ctx))
	t.measure("salvage", 1, t.cli(c, "salvage --to salvaged "+c.Nodes[0].DataDir))
}

// measureReplication replicates the bucket, which has count objects, to a new store.
func (t *trial) measureReplication(c *cluster.Cluster, count int) {
	replica := t.startStore(t.System, 1, cluster.Options{})
	s3 := t.createBucket(replica)
	t.measure("replication", 1, func(int) error {
		if err := t.cliWithKey(c, replica, "bucket replicate load http://"+replica.Nodes[0].S3)(0); err != nil {
			return err
		}
		return cluster.Poll(t.ctx, 5*time.Second, func() error {
			listed := 0
			for range s3.ListObjectsIter(t.ctx, bucket, minio.ListObjectsOptions{Recursive: true}) {
				listed++
			}
			return expect(listed, count, nil)
		})
	})
}
