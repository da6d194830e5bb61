package daemon

import (
	"context"
	"errors"
	"io/fs"

	"granary/core/lib/kv"
	"granary/core/node"
	"granary/core/store/block"
	"granary/prod/bolt"
	"granary/prod/config"
	"granary/prod/diskfs"
	"granary/prod/sched"
	"granary/prod/tcp"
)

// Checked is what Check found in a data folder.
type Checked struct {
	node.Report
	Metadata bolt.Report
	// NoDisk says that no block disk could be read. Absent counts those of several that could not. Each is a
	// fault.
	NoDisk bool
	Absent int
}

// Depth says what Check looks at beside the metadata. Both fields are as in node.Stopped.
type Depth struct{ Content, Leaks bool }

// Check verifies the data folder of a stopped node: its files, the page tree of the metadata store, and all
// that node.Stopped.Check verifies. It changes nothing but the lock file. Faults of the folder are in
// Checked.
//
// Errors: why it could not verify: ErrInUse, ErrFormat, ErrForeign; of ctx and the file system.
func Check(ctx context.Context, c config.Config, depth Depth) (*Checked, error) {
	f, err := holdFolder(c)
	if err != nil {
		return nil, err
	}
	defer f.close()
	return f.check(ctx, c.Data, depth)
}

func (f *folder) check(ctx context.Context, c config.Data, depth Depth) (*Checked, error) {
	found := &Checked{}
	if _, err := tcp.LoadKey(f.file(keyName), f.key); err != nil {
		found.Fault("%w", err)
	}
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	stopped := node.Stopped{Env: env, Content: depth.Content, Leaks: depth.Leaks}
	disk, err := f.openReadOnly(env, c)
	switch {
	case errors.Is(err, diskfs.ErrInUse):
		return nil, err
	case err != nil:
		found.NoDisk = true
		found.Fault("%w", err)
	default:
		defer disk.Close()
		stopped.Disk = disk
		for _, why := range block.Absent(disk.Parts()) {
			found.Absent++
			found.Fault("%w", why)
		}
	}
	var failed error // of the check itself
	opts := bolt.Options{Encryption: f.key}
	found.Metadata, err = bolt.Check(f.file(metadataName), opts, func(r kv.Reader) error {
		stopped.KV = r
		report, err := stopped.Check(ctx)
		failed = err
		for _, fault := range found.Faults {
			report.Fault("%s", fault)
		}
		found.Report = *report
		return nil
	})
	switch {
	case failed != nil:
		return nil, failed
	case errors.Is(err, fs.ErrNotExist):
		found.Fault("the metadata store %s is missing: restore a snapshot by granary restore",
			f.file(metadataName))
	case err != nil:
		found.Fault("%w", err)
	}
	return found, nil
}

// openReadOnly opens the block disks to read them.
func (f *folder) openReadOnly(env *sched.Env, c config.Data) (*blockDisks, error) {
	return f.openDisks(env, c, func(error) {}, true)
}
