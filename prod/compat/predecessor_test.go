package compat

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/version"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"granary/core/api/admin/statusapi"
	"granary/core/cluster/membership"
	"granary/sim/testtier"
)

// upgradedDir holds the data directories of the releases before membership.PreviousRelease, after that release has
// upgraded them. They share the manifests of their originals.
const upgradedDir = "testdata/upgraded"

// listFixtures returns the fixtures with data directories, each as RELEASE/NAME.
func listFixtures(t *testing.T) (all []string) {
	archives, err := filepath.Glob("testdata/*/*" + archiveSuffix)
	check(t, err)
	for _, archive := range archives {
		if name := strings.TrimSuffix(archive, archiveSuffix); filepath.Base(name) != backupFixture {
			all = append(all, strings.TrimPrefix(name, "testdata/"))
		}
	}
	return all
}

// needsUpgrade reports whether this build refuses to start on a fixture as its release has left it.
func needsUpgrade(name string) bool {
	return version.Compare("go"+filepath.Dir(name), "go"+membership.PreviousRelease) < 0
}

// openRunnableFixture returns a fixture, or its upgraded copy if it needs one.
func openRunnableFixture(t *testing.T, name string) *cluster {
	if needsUpgrade(name) {
		return openArchive(t, "testdata/"+name, filepath.Join(upgradedDir, name))
	}
	return openFixture(t, "testdata/"+name)
}

// TestSkippedUpgrade checks that no node starts on the directories of the older releases, and that the commands for a
// stopped node still read them.
func TestSkippedUpgrade(t *testing.T) {
	testtier.SkipSlow(t)
	for _, name := range listFixtures(t) {
		if !needsUpgrade(name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := openFixture(t, "testdata/"+name)
			before := hashTree(t, c.root)
			c.expectTooOld("server")
			c.expectTooOld("config check")
			if !maps.Equal(before, hashTree(t, c.root)) {
				t.Error("the refusal has changed the directories")
			}

			c.expectTooOld("snapshot restore --last-resort " + c.Snapshot)
			c.checkDataDirs()
			c.checkSalvage()
		})
	}
}

// A refused node starts after a reset, and is then free to create or join a cluster.
func TestResetAfterSkippedUpgrade(t *testing.T) {
	c := openFixture(t, "testdata/0.3.0/plain")
	c.runCommand(0, "node reset --yes", "")
	c.version = jsonField(t, c.runCommand(0, "version --json", ""), "version")
	c.startDaemons()
	c.runCommand(0, "config check", "")
	c.runCommand(0, "init --replicas 1", "")
	c.awaitReady()
	c.checkLevel()
}

func (c *cluster) expectTooOld(command string) {
	c.t.Helper()
	_, err := c.tryCommand(0, command, "")
	for _, want := range []string{"upgrade-skipped", membership.PreviousRelease, membership.PreviousCommit[:9],
		"granary upgrade finish", "granary node reset"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			c.t.Fatalf("granary %s: %v, want a refusal with %q", command, err, want)
		}
	}
}

// checkLevel checks that the first node runs at a level that this build supports.
func (c *cluster) checkLevel() {
	c.t.Helper()
	var s statusapi.Status
	out, _ := c.tryCommand(0, "status --json", "") // the exit code reflects the warnings
	check(c.t, json.Unmarshal(out, &s))
	if level := membership.FeatureLevel(s.Cluster.FeatureLevel); level < membership.LevelMin {
		c.t.Errorf("the node runs at feature level %d", level)
	}
}

// checkSalvage expects salvage to write all current objects.
func (c *cluster) checkSalvage() {
	to, keyFile := c.t.TempDir(), filepath.Join(c.t.TempDir(), "key")
	writeFile(c.t, keyFile, deriveKey("SSE-C"))
	command := "salvage --to " + to + " --sse-c-key " + keyFile
	for i := range c.Nodes {
		command += " " + c.dataDir(i)
	}
	if masterKey := filepath.Join(c.root, "master.key"); c.SnapshotOnDisk {
		command += " " + c.root + "/disk1 " + c.root + "/disk2 --key-file " + masterKey
	}
	out, err := c.tryCommand(0, command, "")
	if err != nil {
		c.t.Errorf("%v", err)
	}

	salvaged := hashTree(c.t, filepath.Join(to, "objects"))
	for _, o := range c.Objects {
		if name := o.Bucket + "/" + o.Key; o.Current && salvaged[name] != o.SHA256 {
			c.t.Errorf("salvage has not written %s: %s", name, out)
		}
	}
}

// hashTree returns an entry for each path under root, with the hash of a file.
func hashTree(t *testing.T, root string) map[string]string {
	hashes := map[string]string{}
	check(t, fs.WalkDir(os.DirFS(root), ".", func(name string, entry fs.DirEntry, err error) error {
		if hashes[name] = ""; err == nil && !entry.IsDir() {
			hashes[name] = hashOf(readFile(t, filepath.Join(root, name)))
		}
		return err
	}))
	return hashes
}

// TestUpgradeFixtures writes the upgraded copies that are missing, with the binary of membership.PreviousRelease.
func TestUpgradeFixtures(t *testing.T) {
	if *binaryFlag == "" {
		t.Skip("only for a new predecessor; see the package documentation")
	}
	for _, name := range listFixtures(t) {
		path := filepath.Join(upgradedDir, name) + archiveSuffix
		if _, err := os.Stat(path); !needsUpgrade(name) || !errors.Is(err, fs.ErrNotExist) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			g := generator{cluster: openFixture(t, "testdata/"+name)}
			g.finishUpgrade()
			writeFile(t, path, packArchive(t, g.root))
			dir := filepath.Dir(path)
			writeFile(t, filepath.Join(dir, checksumsName), []byte(listChecksums(t, dir)))
		})
	}
}

// finishUpgrade runs the nodes until they have the level of their binary, and then kills them.
func (g *generator) finishUpgrade() {
	defer g.stopProcesses(syscall.SIGKILL)
	for i, n := range g.Nodes {
		g.addrs[i]["peers"] = n.PeerAddr // a real process cannot map the addresses
	}
	if disk := filepath.Join(g.root, "disk2"); g.SnapshotOnDisk { // only a disk on another device keeps a snapshot
		other, err := os.MkdirTemp("/dev/shm", "compat")
		check(g.t, err)
		g.t.Cleanup(func() { os.RemoveAll(other) })
		check(g.t, exec.Command("cp", "-a", disk+"/.", other).Run())
		check(g.t, errors.Join(os.RemoveAll(disk), os.Symlink(other, disk)))
	}

	g.startProcesses()
	g.confirmDate()
	g.awaitReady()
	g.await(func() error { // fails until the node has heard from all others
		_, err := g.tryCommand(0, "upgrade finish", "")
		return err
	})
	if g.SnapshotOnDisk {
		g.await(func() error { // the node copies its FORMAT file to the disk in the background
			copies, _ := filepath.Glob(filepath.Join(g.root, "disk2/snapshot/*/FORMAT"))
			if len(copies) != 1 || !bytes.Equal(readFile(g.t, copies[0]), readFile(g.t, g.dataDir(0)+"/FORMAT")) {
				return fmt.Errorf("%q is not up to date", copies)
			}
			return nil
		})
	}
}
