package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/minio/minio-go/v7"

	"granary/core/layout"
	"granary/core/lib/kv"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/datadir/adminsock"
	"granary/prod/internal/storage/datadir/internal/freespace"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/storage/salvage"
	"granary/prod/internal/system/encryption"
)

// expectRefusal checks that a node refuses to start, that check agrees, and that neither changes a file. It returns
// the advice.
func expectRefusal(t *testing.T, opts NodeOptions, want refusal.Code) string {
	t.Helper()
	readFiles := func() map[string][32]byte {
		if !hasAnyEntry(opts.Config.Data.Dir, ".") {
			return nil
		}
		sums := checksumFiles(t, opts.Config.Data.Dir)
		delete(sums, filepath.Join(opts.Config.Data.Dir, lockName))
		return sums
	}
	before := readFiles()
	d, err := tryStart(t.Context(), opts)
	if err == nil {
		d.StopWithShortTimeout()
	}
	if refusal.CodeOf(err) != want {
		t.Fatalf("start: %v\nwant the code %s", err, want)
	}
	found, checkErr := runCheck(t.Context(), opts.Config, CheckOptions{})
	if checkErr == nil {
		checkErr = found.Refusal
	}
	if checkErr == nil || checkErr.Error() != err.Error() {
		t.Errorf("start: %v\ncheck: %v", err, checkErr)
	}
	if diff := cmp.Diff(before, readFiles()); diff != "" {
		t.Errorf("the refusal has changed the directory:\n%s", diff)
	}
	return err.Error()
}

// followAdvice runs the commands of a refusal, and returns the keys of the objects that salvage has written.
func followAdvice(t *testing.T, opts NodeOptions, advice string) (salvaged string) {
	t.Helper()
	for _, m := range regexp.MustCompile(`(?m)^  granary (.*)$`).FindAllStringSubmatch(advice, -1) {
		var err error
		switch args := strings.Fields(m[1]); {
		case args[0] == "salvage":
			paths := args[1:slices.IndexFunc(args, func(arg string) bool { return arg[0] == '-' })]
			var keyFiles []string
			if i := slices.Index(args, "--key-file"); i >= 0 {
				keyFiles = args[i+1 : i+2]
			}
			to := filepath.Join(t.TempDir(), "salvaged")
			_, err = Salvage(t.Context(), paths, keyFiles, salvage.Options{To: to, Logf: func(string, ...any) {}})
			files, _ := listDirPaths(filepath.Join(to, "objects", devBucket))
			for _, file := range files {
				salvaged += filepath.Base(file)
			}
		case args[0] == "snapshot" && args[1] == "restore":
			_, err = runRestoreWithoutFlag(t.Context(), opts.Config, args[2])
		case args[0] == "disk" && args[1] == "adopt":
			err = runAdopt(opts.Config, args[2])
		case args[0] == "disk" && args[1] == "forget":
			_, err = runOffline(t.Context(), Options{Config: opts.Config},
				func(in *Inspection) (any, error) { return nil, in.ForgetDisk(args[2]) })
		case m[1] == "server --dev" && strings.Contains(advice, "give the node empty directories"):
			err = os.Rename(opts.Config.Data.Dir, opts.Config.Data.Dir+".old")
		default: // above all a reset, which must not be advised without a cluster to rejoin
			err = errors.New("unexpected command")
		}
		if err != nil {
			t.Fatalf("granary %s: %v", m[1], err)
		}
	}
	return salvaged
}

// copyDataDir copies a data directory, except for its ballast and socket. For a running node, the copy has the state
// after a kill.
func copyDataDir(t *testing.T, from string) (to string) {
	t.Helper()
	to = filepath.Join(t.TempDir(), "data")
	mustSucceed(t, filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		if err != nil || e.Name() == freespace.BallastName || e.Name() == adminsock.Name ||
			strings.HasSuffix(path, ".tmp") {
			return err
		}
		if e.IsDir() {
			return os.Mkdir(target, 0o700)
		}
		content, err := os.ReadFile(path)
		return errors.Join(err, os.WriteFile(target, content, 0o600))
	}))
	return to
}

// putKeys stores objects whose content is their key.
func putKeys(t *testing.T, d *testNode, keys ...string) {
	t.Helper()
	for _, key := range keys {
		_, err := s3Client(t, d).PutObject(t.Context(), devBucket, key, strings.NewReader(key), int64(len(key)),
			minio.PutObjectOptions{})
		mustSucceed(t, err)
	}
}

// deleteRowsOf deletes the rows with a word in their key behind the back of the digests, as a damaged page does.
func deleteRowsOf(t *testing.T, d *testNode, word string) {
	t.Helper()
	mustSucceed(t, d.kv.Update(t.Context(), func(w kv.Writer) error {
		for _, key := range kv.Keys(w, bolt.DefaultOptions().FirstRowKey, nil) {
			if bytes.Contains(key, []byte(word)) {
				w.Delete(key)
			}
		}
		return nil
	}))
}

// TestDamagedDataDir damages an encrypted single node that has the object "a" in its snapshot, and "b" and "c-last"
// only in its store. The node comes back by itself, or refuses without a change and comes back through its advice.
func TestDamagedDataDir(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	beforeSnapshot := copyDataDir(t, opts.Config.Data.Dir)
	d := start(t, opts)
	putKeys(t, d, "a")
	snapshot, err := d.takeSnapshot(t.Context())
	putKeys(t, d, "b")
	mustSucceed(t, err, d.StopWithShortTimeout())
	afterSnapshot := copyDataDir(t, d.dir.path)
	d = start(t, opts)
	putKeys(t, d, "c-last")
	mustSucceed(t, d.watchStore())
	self, killed := d.env.Self(), copyDataDir(t, d.dir.path)
	mustSucceed(t, d.StopWithShortTimeout())

	other := options(t.TempDir())
	mustSucceed(t, start(t, other).StopWithShortTimeout())

	type damage func(t *testing.T, dir string)
	remove := func(names ...string) damage {
		return func(t *testing.T, dir string) {
			for _, name := range names {
				mustSucceed(t, os.RemoveAll(filepath.Join(dir, name)))
			}
		}
	}
	edit := func(name string, change func([]byte) []byte) damage {
		return func(t *testing.T, dir string) {
			content, err := os.ReadFile(filepath.Join(dir, name))
			mustSucceed(t, err, os.WriteFile(filepath.Join(dir, name), change(content), 0o600))
		}
	}
	truncate := func(name string, size int) damage { return edit(name, func(b []byte) []byte { return b[:size] }) }
	flip := func(name string, at int) damage { return edit(name, func(b []byte) []byte { b[at] ^= 1; return b }) }
	copyFrom := func(dir, name string) damage {
		content, err := os.ReadFile(filepath.Join(dir, name))
		mustSucceed(t, err)
		return edit(name, func([]byte) []byte { return content })
	}
	const log, all = metadataName + "-log1", "abc-last"
	for _, tt := range []struct {
		name             string
		damage           []damage
		code             refusal.Code // empty if the node starts
		salvaged, served string
	}{
		{name: "killed", served: all},
		{name: "no FORMAT", damage: []damage{remove(formatName)}, served: all},
		{name: "cut FORMAT", damage: []damage{truncate(formatName, 25)}, served: all},
		{name: "no node key", damage: []damage{remove(keyName)}, served: all},
		{name: "another node's key", damage: []damage{copyFrom(other.Config.Data.Dir, keyName)}, served: all},
		{name: "no data key", damage: []damage{remove(dataKeyName)}, served: all},
		{name: "flipped data key", damage: []damage{flip(dataKeyName, 40)}, served: all},
		{name: "flipped LASTRUN", damage: []damage{flip(lastRunName, 40)}, served: all},
		{name: "cut DISK", damage: []damage{truncate(diskName, 9)}, code: codeDiskUnrecognized, served: all},
		{
			name: "changed key check",
			damage: []damage{edit(filepath.Join(blocksName, diskName), func(b []byte) []byte {
				return regexp.MustCompile(`key-check \w{8}`).ReplaceAll(b, []byte("key-check 00000000"))
			}), func(t *testing.T, dir string) { // without a block, the disk would count as absent
				block := filepath.Join(dir, blocksName, blocksName, "00", strings.Repeat("0", 64))
				mustSucceed(t, os.WriteFile(block, []byte{0}, 0o600))
			}},
			code:   codeDiskUnrecognized,
			served: all,
		},
		{
			name:     "no copy of the node key",
			damage:   []damage{remove(keyName, spareKeyName)},
			code:     codeNodeKeyLost,
			salvaged: all,
		},
		{
			name: "only another node's key",
			damage: []damage{remove(spareKeyName),
				copyFrom(other.Config.Data.Dir, keyName)},
			code:     codeAnotherNode,
			salvaged: all,
		},
		{
			name:     "no store",
			damage:   []damage{remove(metadataName)},
			code:     codeMetadataLost,
			salvaged: "ac-last",
			served:   "a",
		},
		{
			name:     "empty store",
			damage:   []damage{truncate(metadataName, 0)},
			code:     codeMetadataLost,
			salvaged: "ac-last",
			served:   "a",
		},
		{
			name:     "truncated store",
			damage:   []damage{truncate(metadataName, 5000)},
			code:     codeMetadataDamaged,
			salvaged: "ac-last",
			served:   "a",
		},
		{
			name: "no store and a damaged snapshot",
			damage: []damage{remove(metadataName),
				truncate(filepath.Join(snapshotsName, snapshot+snapshotSuffix), 0)},
			code: codeMetadataLost,
		},
		{
			name:     "store from the previous run",
			damage:   []damage{copyFrom(afterSnapshot, metadataName)},
			code:     codeMetadataOutdated,
			salvaged: all,
			served:   "ab",
		},
		{
			name: "store from before the snapshot",
			damage: []damage{copyFrom(beforeSnapshot, metadataName),
				remove(lastRunName)},
			code:     codeMetadataOutdated,
			salvaged: "ac-last",
			served:   "a",
		},
		{name: "no log", damage: []damage{remove(log)}, code: codeMetadataOutdated, salvaged: "ab", served: "ab"},
		{
			name:     "cut log",
			damage:   []damage{truncate(log, 512)},
			code:     codeMetadataOutdated,
			salvaged: "ab",
			served:   "ab",
		},
		{name: "flipped log", damage: []damage{flip(log, 40)}, code: codeMetadataOutdated, salvaged: all, served: "ab"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			opts := opts
			opts.Config.Data.Dir, opts.Log = copyDataDir(t, killed), &logBuffer{}
			for _, apply := range tt.damage {
				apply(t, opts.Config.Data.Dir)
			}
			if tt.code != "" {
				advice := expectRefusal(t, opts, tt.code)
				if salvaged := followAdvice(t, opts, advice); salvaged != tt.salvaged {
					t.Errorf("salvaged %q, want %q, after: %s", salvaged, tt.salvaged, advice)
				}
			}
			d := start(t, opts)
			if served := findStoredKeys(t, d, "a", "b", "c-last"); served != tt.served {
				t.Errorf("served %q, want %q", served, tt.served)
			}
			if tt.served != "" && d.env.Self() != self {
				t.Error("the node has another identity")
			}
			mustSucceed(t, d.watchStore())
			isRestored := tt.code != "" && tt.code != codeDiskUnrecognized && tt.served != ""
			expectStatusText(t, d, "granary snapshot release", isRestored)
			mustSucceed(t, d.StopWithShortTimeout())
			if faults := faultsOf(t, opts.Config); len(faults) > 0 {
				t.Errorf("afterwards: %q", faults)
			}
		})
	}
}

// A first start that was interrupted leaves any of its files behind, and none of them prevents the next.
func TestInterruptedFirstStart(t *testing.T) {
	opts := options(filepath.Join(t.TempDir(), "data"))
	opts.Dev, opts.Config.Peers.Listen = false, "127.0.0.1:0"
	opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
	d := start(t, opts)
	if _, err := d.takeSnapshot(t.Context()); err == nil {
		t.Error("a node without a cluster takes a snapshot")
	}
	complete := copyDataDir(t, d.dir.path)
	created := []string{formatName, dataKeyName, keyName, spareKeyName, blocksName, diskName, metadataName,
		metadataName + "-log0", metadataName + "-log1", versionName}
	for i := range len(created) + 1 {
		opts.Config.Data.Dir = copyDataDir(t, complete)
		for _, name := range created[i:] {
			mustSucceed(t, os.RemoveAll(filepath.Join(opts.Config.Data.Dir, name)))
		}
		mustSucceed(t, start(t, opts).StopWithShortTimeout())
	}
}

// A replica whose store is lost rejoins, and ends its hold once it is in sync.
func TestAdviceForReplica(t *testing.T) {
	ds := startThreeNodes(t)
	d := ds[0]
	mustSucceed(t, newTestSnapshotter(d).takeSnapshot(t.Context()))
	mustSucceed(t, d.watchStore(), d.StopWithShortTimeout(), os.Remove(d.dir.filePath(metadataName)))
	advice := expectRefusal(t, d.opts, codeMetadataLost)
	restore := regexp.MustCompile(`If they are damaged too, .*restore (\S+) --last-resort`).FindStringSubmatch(advice)
	if !strings.Contains(advice, "  granary node reset\n  granary join TOKEN") || restore == nil ||
		strings.Contains(advice, "No other node") || strings.Contains(advice, "granary init") {
		t.Fatalf("advice: %s", advice)
	}
	if _, err := runRestoreWithoutFlag(t.Context(), d.opts.Config, restore[1]); !errors.Is(err, ErrReplicated) {
		t.Errorf("a restore without --last-resort: %v", err)
	}
	if _, err := runReset(t.Context(), d.opts.Config, false); !errors.Is(err, ErrNotConfirmed) {
		t.Errorf("a reset without confirmation: %v", err)
	}
	expectRefusal(t, d.opts, codeMetadataLost)
	_, err := runReset(t.Context(), d.opts.Config, true)
	mustSucceed(t, err)

	d = start(t, d.opts)
	token, err := ds[1].node.Cluster().Inviter().NewJoinToken(t.Context())
	role := layout.Role{Zone: "a", Capacity: 1 << 40}
	mustSucceed(t, err, d.node.Cluster().Joiner().JoinWith(t.Context(), token, role))
	summary, err := d.readSummary()
	mustSucceed(t, err)
	d.watchMu.Lock()
	defer d.watchMu.Unlock()
	for _, summary.InSync = range []bool{false, true} {
		if mustSucceed(t, d.updateHold(summary)); d.hold.isActive() == summary.InSync || d.holdNeedsOperator.Load() {
			t.Errorf("in sync: %v, held: %v", summary.InSync, d.hold.isActive())
		}
	}
}

func TestPermissionAdvice(t *testing.T) {
	c := options(filepath.Join(t.TempDir(), "my data")).Config
	mustSucceed(t, os.Mkdir(c.Data.Dir, 0o700))
	err := explainError(t.Context(), Options{Config: c},
		&fs.PathError{Op: "open", Path: c.Data.Dir + "/metadata.db-values/1", Err: fs.ErrPermission})
	if !regexp.MustCompile(`\n  sudo chown -R \S+ '/.*/my data'\n`).MatchString(err.Error()) ||
		refusal.CodeOf(err) != codePermission {
		t.Error(err)
	}
}

// A first start on a volume that belongs to another user names that user, and advises no change to the volume itself.
func TestPermissionAdviceForContainers(t *testing.T) {
	if isSystemdRunning() {
		t.Skip("a machine with systemd gets no advice for containers")
	}
	const volume = "/sys" // it belongs to root, and not even root can create a directory in it
	if err := os.Mkdir(volume+"/granary", 0o700); !errors.Is(err, fs.ErrPermission) {
		t.Skipf("%s is missing or mounted read-only: %v", volume, err)
	}
	_, err := tryStart(t.Context(), options(volume+"/granary"))
	text := fmt.Sprint(err)
	if refusal.CodeOf(err) != codePermission || !strings.Contains(text, "sudo install -d") ||
		strings.Contains(text, "chown") || (os.Geteuid() != 0 && !strings.Contains(text, `user: "`)) {
		t.Error(err)
	}

	if os.Geteuid() == 0 {
		volume := t.TempDir()
		mustSucceed(t, os.Chown(volume, 1000, 1001))
		c := options(volume + "/granary").Config
		err := explainError(t.Context(), Options{Config: c},
			&fs.PathError{Op: "create", Path: c.Data.Dir, Err: fs.ErrPermission})
		if !strings.Contains(err.Error(), `user: "1000:1001"`) {
			t.Error(err)
		}
	}
}
