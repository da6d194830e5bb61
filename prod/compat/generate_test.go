package compat

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"granary/core/lib/erasure"
	"granary/core/lib/kv/keyspace"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/system/encryption"
)

var (
	releaseFlag = flag.String("release", "", "the release for which TestGenerate writes fixtures")
	binaryFlag  = flag.String("granary", "", "the absolute path of that release's binary")
)

// TestGenerate writes the fixtures of a new release.
func TestGenerate(t *testing.T) {
	if *binaryFlag == "" {
		t.Skip("only for make fixtures")
	}
	if !regexp.MustCompile(`^\d+\.\d+\.\d+$`).MatchString(*releaseFlag) {
		t.Fatalf("the release %q is not of the form X.Y.Z", *releaseFlag)
	}
	dir := filepath.Join("testdata", *releaseFlag)
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("%s exists, and the fixtures of a release are never replaced", dir)
	}
	staging := t.TempDir()
	for name, g := range map[string]*generator{"plain": {}, "encrypted": {encrypted: true}, "coded": {coded: true}} {
		t.Run(name, func(t *testing.T) { g.writeFixture(t, filepath.Join(staging, name)) })
	}
	writeFile(t, filepath.Join(staging, checksumsName), []byte(listChecksums(t, staging)))
	if !t.Failed() {
		check(t, os.CopyFS(dir, os.DirFS(staging)))
	}
}

// generator runs the release's binary, and records in the manifest what it stores there.
type generator struct {
	*cluster
	coded     bool
	encrypted bool
	processes []*exec.Cmd
	// env holds further environment variables for every later start of the nodes.
	env []string
	// backupRoot holds the files of the backup fixture.
	backupRoot string
}

func (g *generator) isPlain() bool { return !g.coded && !g.encrypted }

func (g *generator) startEmptyNodes(t *testing.T) {
	nodes := []nodeEntry{{Dir: "node"}}
	if g.coded {
		nodes = []nodeEntry{{Dir: "a"}, {Dir: "b"}, {Dir: "c"}}
	}
	version, err := exec.Command(*binaryFlag, "version").Output()
	check(t, err)
	g.cluster = newCluster(t, manifest{
		Nodes:   nodes,
		Program: strings.TrimSpace(string(version)),
		Secrets: map[string]string{},
	})
	for i := range nodes {
		g.Nodes[i].PeerAddr = g.addrs[i]["peers"]
		g.prepareDataDir(i)
	}
	g.startProcesses()
}

func (g *generator) writeFixture(t *testing.T, fixture string) {
	defer g.stopProcesses(syscall.SIGKILL)
	g.startEmptyNodes(t)
	var restored []objectEntry
	if g.encrypted {
		restored = g.restoreFormerCluster()
	} else {
		g.formCluster()
	}
	if g.coded {
		g.awaitJobSchedule()
	}
	if g.isPlain() {
		g.acknowledgePlainHTTP()
	}
	g.importMainKey()
	g.writeBuckets()
	if g.encrypted {
		g.switchToChaCha20()
	}
	if g.isPlain() {
		g.writePackWithHole()
		g.writeMail() // nothing is purged during the hold
		g.startRecoveryHold()
	}
	g.writeContent()
	g.Objects = append(g.Objects, restored...) // the first object must be that of the share link
	if g.isPlain() {
		g.writeShortSecret()
		g.probeOtherRegion()
		g.startBackup()
		g.writeBackupFindings()
		g.writeFailedBackup()
		g.writeBackupAccess()
	}
	if g.encrypted {
		g.disableBackupReminder()
	}

	// The scan begins a few seconds after a start, and an earlier stop may have moved its cursor out of the log.
	g.awaitLogRecord("the cursor of the scan of null versions", func(log []byte) bool {
		stored := readFile(t, filepath.Join(g.dataDir(0), "metadata.db"))
		return bytes.Contains(slices.Concat(log, stored), []byte(keyspace.NullVersionScan))
	})

	// A clean stop moves the log into the bbolt file and the value files.
	g.stopProcesses(syscall.SIGTERM)
	g.checkDataDirs()
	g.startProcesses()
	g.awaitReady()
	g.recordProbes()
	g.SnapshotProbes = g.probeLogBucket()
	g.Snapshot = jsonField(t, g.runCommand(0, "snapshot create --json", ""), "name")
	g.SnapshotOnDisk = g.encrypted
	g.writeAfterSnapshot()
	g.LogProbes = g.probeLogBucket()
	if g.isPlain() {
		g.finishBackup(filepath.Join(filepath.Dir(fixture), backupFixture))
	}
	g.runCommand(0, "verify --full --wait", "")
	g.stopProcesses(syscall.SIGKILL)
	g.checkCoverage()
	saveFixture(t, fixture, g.manifest, g.root)
}

func saveFixture(t *testing.T, fixture string, m manifest, root string) {
	text, err := json.MarshalIndent(m, "", "\t")
	check(t, err)
	writeFile(t, fixture+manifestSuffix, append(text, '\n'))
	writeFile(t, fixture+archiveSuffix, packArchive(t, root))
}

// prepareDataDir writes a node's configuration, and the keys that it would otherwise choose at random.
func (g *generator) prepareDataDir(node int) {
	name, dir := g.Nodes[node].Dir, g.dataDir(node)
	der, err := x509.MarshalPKCS8PrivateKey(ed25519.NewKeyFromSeed(deriveKey("node key " + name)))
	check(g.t, err)
	writeFile(g.t, filepath.Join(dir, "node.key"), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))

	// The default reserve grows with the disk, and a nearly full one would refuse the test's writes.
	text := fmt.Sprintf("[node]\nname = %q\nzone = %[1]q\ncapacity = '1G'\n[data]\ndir = %[1]q\nreserve = '1M'\n", name)
	if g.coded {
		text += "compress = false\n" // otherwise the text, which keeps the fixture small, would not be worth coding
	}
	if g.encrypted {
		text += "disks = ['disk1', 'disk2']\n"
		check(g.t, os.Mkdir(filepath.Join(g.root, "disk1"), 0o700))
		other, err := os.MkdirTemp("/dev/shm", "compat") // only a disk on another device gets a snapshot
		check(g.t, err)
		g.t.Cleanup(func() { os.RemoveAll(other) })
		check(g.t, os.Symlink(other, filepath.Join(g.root, "disk2")))

		text += "[encryption]\nkey_file = 'master.key'\n"
		writeFile(g.t, filepath.Join(g.root, "master.key"), []byte(derivePassword("master key")+"\n"))
		wrapped := encryption.WrapDataKey(encryption.NewKey(deriveKey("master key")),
			encryption.NewKey(deriveKey("data key "+name)))
		writeFile(g.t, filepath.Join(dir, "ENCRYPTION"), fmt.Appendf(nil, "granary data key 1\n%x\n", wrapped))
	}
	if g.isPlain() {
		text += "[admin]\nconsole_url = '" + consoleURL + "'\n"
	}
	text += "[mail]\nhost = 'mail.example.org'\ndomains = ['example.org']\n"
	writeFile(g.t, g.configFile(node), []byte(text))
}

// startProcesses starts all nodes, with further environment variables of the form NAME=VALUE.
func (g *generator) startProcesses(env ...string) {
	for i := range g.Nodes {
		cmd, log := exec.Command(*binaryFlag, "server"), createLog(g.t)
		cmd.Env = slices.Concat(g.environment(i), g.env, env)
		cmd.Stdout = log
		cmd.Stderr = log
		check(g.t, cmd.Start())
		g.processes = append(g.processes, cmd)
		g.await(func() error {
			_, err := g.tryCommand(i, "job list", "")
			return err
		})
	}
}

func (g *generator) stopProcesses(signal syscall.Signal) {
	for _, cmd := range g.processes {
		cmd.Process.Signal(signal)
	}
	for _, cmd := range g.processes {
		if err := cmd.Wait(); err != nil && signal != syscall.SIGKILL {
			g.t.Errorf("stopping a node: %v", err)
		}
	}
	g.processes = nil
}

func (g *generator) restartProcesses(env ...string) {
	g.stopProcesses(syscall.SIGTERM)
	g.startProcesses(env...)
	g.awaitReady()
}

func (g *generator) formCluster() {
	command := "init --replicas 1"
	if g.coded {
		command = "init --zones 3 --code 2+1 --confirm no_spare_fragment"
	}
	g.runCommand(0, command, "")
	for i := 1; i < len(g.Nodes); i++ {
		g.runCommand(i, "join "+g.matchOutput("node invite", `granary-join-\S+`)[0], "")
	}
	g.awaitReady()
}

// startRecoveryHold restores a snapshot of the current state, which a single node records until it is released.
func (g *generator) startRecoveryHold() {
	snapshot := jsonField(g.t, g.runCommand(0, "snapshot create --json", ""), "name")
	g.stopProcesses(syscall.SIGTERM)
	g.runCommand(0, "snapshot restore "+snapshot, "")
	g.startProcesses()
	g.awaitReady()
	g.Warnings = append(g.Warnings, "recovery-hold")
}

// checkCoverage checks that the files have the forms that the content is meant to produce. Otherwise a changed
// threshold could silently leave a format untested.
func (g *generator) checkCoverage() {
	count := func(pattern string, matches func(content string) bool) (n int) {
		paths, err := filepath.Glob(filepath.Join(g.root, pattern))
		check(g.t, err)
		for _, path := range paths {
			if matches(string(readFile(g.t, path))) {
				n++
			}
		}
		return n
	}
	countBlocks := func(pattern string, matches func(content string) bool) (n int) {
		disks, err := filepath.Glob(filepath.Join(g.root, pattern))
		check(g.t, err)
		for _, disk := range disks {
			blocks, err := diskfs.LocateBlocks(disk)
			check(g.t, err)
			for _, at := range blocks {
				raw := readFile(g.t, at.Path)
				if matches(string(raw[at.Offset:][:at.Size])) {
					n++
				}
			}
		}
		return n
	}
	require := func(what string, ok bool) {
		if !ok {
			g.t.Errorf("the fixture lacks %s", what)
		}
	}
	isNotEmpty := func(s string) bool { return s != "" }
	hasLateKey := func(s string) bool { return strings.Contains(s, lateKey) }
	hasValue := func(s string) bool { return strings.Contains(s, "value-file") }
	require("an unfinished log", count("*/metadata.db-log?", hasLateKey) >= len(g.Nodes) &&
		count("*/metadata.db", hasLateKey) == 0)
	require("value files", count("*/metadata.db-values/*", hasValue) >= len(g.Nodes))
	for _, name := range []string{"LASTRUN", "node.key.spare"} {
		require(name, count("*/"+name, isNotEmpty) == len(g.Nodes))
	}
	require("a pack, which needs a temporary directory on ext4 or XFS",
		count("*/packs/*.pack", isNotEmpty)+count("*/blocks/packs/*.pack", isNotEmpty) >= len(g.Nodes))
	require("the index of the packs",
		count("*/packs/INDEX", isNotEmpty)+count("*/blocks/packs/INDEX", isNotEmpty) >= len(g.Nodes))
	require("the cursor of the scan of null versions", count("*/metadata.db",
		func(s string) bool { return strings.Contains(s, "object/null-version-scan") }) == len(g.Nodes))
	require("the job schedule", !g.coded || count("*/metadata.db",
		func(s string) bool { return strings.Contains(s, keyspace.JobSchedule) }) == len(g.Nodes))
	if g.encrypted {
		require("a disk with ChaCha20-Poly1305",
			count("disk?/DISK", func(s string) bool { return strings.HasPrefix(s, "granary disk 4\n") }) > 0)
		require("a compressed block besides the one that precedes the change of the cipher",
			countBlocks("disk?", func(s string) bool { return len(s) < blockSize/2 }) > 1)
		require("a snapshot on a block disk", count("disk2/snapshot/metadata.db", hasValue) == 1)
		require("a block of several encrypted pieces",
			countBlocks("disk?", func(s string) bool { return len(s) > 64<<10+encryption.Overhead }) > 0)
		return
	}
	for _, n := range g.Nodes {
		blocks := n.Dir + "/blocks"
		require("a plain block", countBlocks(blocks, func(s string) bool { return s[len(s)-1] == 0 }) > 0)
		require("a compressed block", g.coded ||
			countBlocks(blocks, func(s string) bool { return s[len(s)-1] == 1 }) > 0)
		require("fragments", !g.coded ||
			countBlocks(blocks, func(s string) bool { return s[len(s)-1] == erasure.Form }) > 0)
	}
	require("a data fragment on the node that the test stops", !g.coded || countBlocks("c/blocks",
		func(s string) bool {
			f, ok := erasure.Peek([]byte(s))
			return ok && f.Position < f.Data
		}) > 0)
}
