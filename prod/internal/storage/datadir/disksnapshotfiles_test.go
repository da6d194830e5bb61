package datadir

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"granary/core/node"
	"granary/prod/internal/storage/datadir/internal/formatfile"
	"granary/prod/internal/storage/refusal"
)

// A restore that is refused has rebuilt the records of the disks, so its advice can be followed.
func TestRefusedRestoreFromDisk(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		other := filepath.Join(t.TempDir(), "b")
		opts.Config.Data.BlockDir, opts.Config.Data.Disks = "", []string{string(place), other}
		d := start(t, opts)
		putInline(t, d, "a")
		mustSucceed(t, d.disk.slots[1].disk.Write(t.Context(), [32]byte{1}, nil), updateDiskSnapshot(t, d, true),
			d.StopWithShortTimeout(), os.RemoveAll(d.dir.path))

		opts.Config.Data.Disks = []string{string(place)}
		name := listDiskSnapshots(opts.Config.Data)[0].Name
		_, err := runRestore(t.Context(), opts.Config, name)
		if refusal.CodeOf(err) != codeDiskUnlisted {
			t.Fatalf("restore: %v", err)
		}
		followAdvice(t, opts, err.Error())
		_, err = runRestore(t.Context(), opts.Config, name)
		mustSucceed(t, err)
		mustSucceed(t, readInline(t, start(t, opts), "a"))
	})
}

// A --dev store may become a node while it runs, but the reverse is damage, which the disk snapshot must not copy.
func TestNodeFilesKeepKind(t *testing.T) {
	st := &Storage{dir: &Inspection{dataDir: &dataDir{path: t.TempDir()}}, nodeFiles: map[string]string{}}
	for _, step := range []struct{ written, want string }{
		{written: formatfile.KindDev, want: formatfile.KindDev},
		{written: formatfile.KindNode, want: formatfile.KindNode},
		{written: formatfile.KindDev, want: formatfile.KindNode},
	} {
		mustSucceed(t, formatfile.File{StoreFormat: node.InitialFormat(), Kind: step.written}.Write(st.dir.path))
		st.refreshNodeFiles()
		if saved := st.nodeFiles[formatName]; !strings.Contains(saved, "kind "+step.want) {
			t.Errorf("after the kind %s, the saved file is %q", step.written, saved)
		}
	}
}
