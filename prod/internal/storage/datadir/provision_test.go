package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"granary/prod/internal/config"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/datadir/provision"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/refusal"
	"granary/prod/internal/system/powercut"
)

// noInit asks for no store.
var noInit config.Init

const firstSecret, otherSecret = "the-first-secret-key", "another-secret-key"

// initOptions are those of a node that is asked to create a store with the key "app" and the bucket "files".
func initOptions(data string) NodeOptions {
	opts := options(data)
	opts.Dev = false
	opts.Config.Peers.Listen = "127.0.0.1:0"
	opts.Config.Node.Capacity = 100 << 20
	opts.Init = config.Init{
		Requested: true,
		KeyID:     config.InitValue{Variable: "ID", Text: "app"},
		Secret:    config.InitValue{Variable: "SECRET", Text: firstSecret},
		Bucket:    config.InitValue{Variable: "BUCKET", Text: "files"},
	}
	return opts
}

// checkContent compares the keys and buckets of a ready node with a list of ID:SECRET and OWNER/BUCKET.
func checkContent(d *testNode, want ...string) error {
	keys, keysErr := d.node.Identities().Keys()
	buckets, bucketsErr := d.node.Buckets().LocalBuckets()
	var got []string
	for _, k := range keys {
		got = append(got, string(k.ID)+":"+k.Secret)
	}
	for _, b := range buckets {
		got = append(got, string(b.Owner)+"/"+b.Name)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		return fmt.Errorf("keys and buckets (-want +got):\n%s", diff)
	}
	return errors.Join(keysErr, bucketsErr, d.node.Ready())
}

// expectInitRefused checks that a start is refused with a message that contains want.
func expectInitRefused(t *testing.T, opts NodeOptions, want string) {
	t.Helper()
	d, err := tryStart(t.Context(), opts)
	if err == nil {
		d.StopWithShortTimeout()
	}
	if refusal.CodeOf(err) != provision.CodeRefused || !strings.Contains(err.Error(), want) {
		t.Fatalf("start: %v\nwant the code %s and %q", err, provision.CodeRefused, want)
	}
}

// markAsCreating gives a stopped node the state of a crash just before the last step of its creation.
func markAsCreating(t *testing.T, opts NodeOptions) {
	t.Helper()
	mustSucceed(t, formatfile.Update(opts.Config.Data.Dir, func(f *formatfile.File) { f.Creating = true }))
}

// Whichever sync a crash or a power cut precedes, the next start completes the store. Once a node has served, the
// variables only change the secret.
func TestPowerCutsInUnattendedCreation(t *testing.T) {
	root := powercut.TempDir(t)
	opts := initOptions(filepath.Join(root, "data"))
	opts.Config.Data.Fsync, opts.Config.Metadata.Fsync = true, true
	isComplete := func(d *testNode) error { return checkContent(d, "app:"+firstSecret, "app/files") }

	r := powercut.Record(t, root, uninterestingFiles("data")...)
	r.Promise("the next start completes the store", func() error { return checkAfterStart(t, opts, isComplete) })
	first := start(t, opts)

	changed := opts
	changed.Init.Secret.Text, changed.Init.Bucket.Text = otherSecret, "other"
	hasOtherSecret := func(d *testNode) error { return checkContent(d, "app:"+otherSecret, "app/files") }
	r.Promise("only the secret changes", func() error { return checkAfterStart(t, changed, hasOtherSecret) })
	mustSucceed(t, first.StopWithShortTimeout())
	r.Verify()
}

// A start that is killed while it tests a file system leaves a scratch directory behind. The test above does not reach
// that state, because no sync falls between the creation and the removal of the directory.
func TestCreationAfterKillDuringFileSystemTest(t *testing.T) {
	opts := initOptions(t.TempDir())
	opts.Config.Data.BlockDir = t.TempDir()
	for _, dir := range []string{opts.Config.Data.Dir, opts.Config.Data.BlockDir} {
		_, err := os.MkdirTemp(dir, diskfs.ScratchPrefix)
		mustSucceed(t, err)
	}
	mustSucceed(t, checkContent(start(t, opts), "app:"+firstSecret, "app/files"))
}

func TestLaterStartsRecreateNothing(t *testing.T) {
	opts := initOptions(t.TempDir())
	d := start(t, opts)
	b, err := d.node.Buckets().ByName(t.Context(), "files")
	mustSucceed(t, err)
	mustSucceed(t, d.node.Buckets().Delete(t.Context(), b), d.node.Identities().DeleteKey(t.Context(), "app"),
		d.StopWithShortTimeout())

	d = start(t, opts)
	mustSucceed(t, checkContent(d), d.StopWithShortTimeout())

	opts.Init.Secret = config.InitValue{File: "/a/secret/that/was/removed"}
	mustSucceed(t, checkContent(start(t, opts)))
}

func TestChangedSecretIsApplied(t *testing.T) {
	opts := initOptions(t.TempDir())
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	opts.Init.Secret.Text = "short"
	expectInitRefused(t, opts, "GRANARY_INIT_SECRET has changed")

	opts.Init.Requested, opts.Init.Secret.Text = false, otherSecret
	d := start(t, opts)
	mustSucceed(t, checkContent(d, "app:"+otherSecret, "app/files"))
	expectStatusText(t, d, "GRANARY_INIT_SECRET", false)

	// An unchanged variable undoes no rotation, and one that follows the rotation keeps its overlap.
	rotated, err := d.node.Identities().RotateKey(t.Context(), "app", time.Hour)
	mustSucceed(t, err, d.StopWithShortTimeout())
	for _, opts.Init.Secret.Text = range []string{otherSecret, rotated.Secret} {
		d = start(t, opts)
		k, err := d.node.Identities().LocalKey("app")
		mustSucceed(t, err, d.StopWithShortTimeout())
		if k.Secret != rotated.Secret || k.PreviousSecret != otherSecret {
			t.Errorf("the key has the secrets %q and %q", k.Secret, k.PreviousSecret)
		}
	}
}

func TestSecretChangedBeforeUpgradeRaisesWarning(t *testing.T) {
	const warning = "old secret is still valid"
	opts := initOptions(t.TempDir())
	d := start(t, opts)
	expectStatusText(t, d, warning, false)
	records, err := d.node.Buckets().Cluster().ListFiles("init-secrets/")
	mustSucceed(t, err, d.node.Buckets().Cluster().WriteFile(t.Context(), records[0], nil), d.StopWithShortTimeout())

	opts.Init.Secret.Text = otherSecret
	d = start(t, opts)
	mustSucceed(t, checkContent(d, "app:"+firstSecret, "app/files"))
	expectStatusText(t, d, warning, true)
	if log := fmt.Sprint(opts.Log); !strings.Contains(log, warning) || strings.Contains(log, "secret-key") {
		t.Errorf("want the warning in the log, without a secret:\n%s", log)
	}

	_, err = d.node.Identities().RotateKey(t.Context(), "app", 0)
	mustSucceed(t, err)
	expectStatusText(t, d, warning, false)
}

func TestInterruptedCreationWithOtherVariables(t *testing.T) {
	opts := initOptions(t.TempDir())
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	markAsCreating(t, opts)

	changed := opts
	changed.Init.Secret.Text = otherSecret
	expectInitRefused(t, changed, "an initial key with another")

	// A start without the request ends the creation for good, because the store may be in use from then on.
	opts.Init = noInit
	mustSucceed(t, start(t, opts).StopWithShortTimeout())
	mustSucceed(t, checkContent(start(t, changed), "app:"+otherSecret, "app/files"))
}

// A refusal in a directory that has not been initialized leaves everything as it was.
func TestUnattendedCreationDoesNotBegin(t *testing.T) {
	old := options(t.TempDir())
	mustSucceed(t, start(t, old).StopWithShortTimeout())
	copyFromOld := func(t *testing.T, name, to string) {
		content, err := os.ReadFile(filepath.Join(old.Config.Data.Dir, name))
		mustSucceed(t, err, os.MkdirAll(to, 0o700),
			os.WriteFile(filepath.Join(to, filepath.Base(name)), content, 0o600))
	}

	for name, tt := range map[string]struct {
		prepare func(t *testing.T, root string, opts *NodeOptions)
		want    string
	}{
		"a node key was copied back": {
			want:    "data/node.key may be left",
			prepare: func(t *testing.T, root string, _ *NodeOptions) { copyFromOld(t, keyName, root+"/data") },
		},
		"a data directory is mounted one level too high": {
			want:    "FORMAT may be left",
			prepare: func(t *testing.T, root string, _ *NodeOptions) { copyFromOld(t, formatName, root) },
		},
		"a used disk has no blocks": {
			want: "disk/DISK may be left",
			prepare: func(t *testing.T, root string, opts *NodeOptions) {
				copyFromOld(t, "blocks/DISK", root+"/disk")
				opts.Config.Data.BlockDir = root + "/disk"
			},
		},
		"other nodes are expected": {
			want: "only for a single node",
			prepare: func(_ *testing.T, _ string, opts *NodeOptions) {
				opts.Config.Peers = config.Peers{Advertise: "paris.example.org:3901"}
			},
		},
		"no secret": {
			want:    "neither SECRET nor SECRET_FILE is set",
			prepare: func(_ *testing.T, _ string, opts *NodeOptions) { opts.Init.Secret.Text = "" },
		},
		"a short secret": {
			want:    "invalid secret",
			prepare: func(_ *testing.T, _ string, opts *NodeOptions) { opts.Init.Secret.Text = "SECRET" },
		},
		"an invalid bucket": {
			want:    "My_Files",
			prepare: func(_ *testing.T, _ string, opts *NodeOptions) { opts.Init.Bucket.Text = "files,My_Files" },
		},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			opts := initOptions(filepath.Join(root, "data"))
			tt.prepare(t, root, &opts)
			before := checksumFiles(t, root)
			expectInitRefused(t, opts, tt.want)
			if diff := cmp.Diff(before, checksumFiles(t, root)); diff != "" {
				t.Errorf("the refusal has changed files:\n%s", diff)
			}
		})
	}
}

// A node that has lost its cluster, or is waiting to join one, is left to the operator.
func TestUnattendedCreationSparesUsedDirectories(t *testing.T) {
	t.Run("waiting to join", func(t *testing.T) {
		opts := initOptions(t.TempDir())
		waiting := opts
		waiting.Init = noInit
		mustSucceed(t, start(t, waiting).StopWithShortTimeout())
		expectInitRefused(t, opts, "was used before")
	})

	t.Run("metadata lost, and then reset", func(t *testing.T) {
		opts := initOptions(t.TempDir())
		mustSucceed(t, start(t, opts).StopWithShortTimeout())
		mustSucceed(t, os.Remove(filepath.Join(opts.Config.Data.Dir, metadataName)))
		expectRefusal(t, opts, codeMetadataLost)

		_, err := runReset(t.Context(), opts.Config, true)
		mustSucceed(t, err)
		expectInitRefused(t, opts, "was used before")
		markAsCreating(t, opts)
		expectInitRefused(t, opts, "was used before")
	})
}
