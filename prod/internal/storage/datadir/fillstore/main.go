//go:build linux

// Command fillstore adds terabytes of objects to the data directory of a stopped node, without writing their
// content. It is a part of "make bench-harddisk". Never use it on a store that matters: nothing is synced, and an
// interrupted run leaves the directory unusable.
//
// Usage:
//
//	fillstore -data DIRECTORY -bucket NAME [-photos N] [-readable N] [-small N] [-allocate]
//
// The node must be the only one of its cluster, and use neither encryption nor versioning. It must have stored one
// object in a pack, in the default block directory. The result has the format and the feature level of that node.
//
// The metadata is complete, so "granary check" finds no fault. Its pages are filled and scattered as in a store
// that has grown for years. A photo has four blocks of 1 MiB, and a small object has 256 bytes and a random key.
//
// Only the readable photos, whose keys are printed, have valid blocks. They are spread evenly over the packs, and
// can be downloaded, verified and freed like any object, except that their ETags are arbitrary. The other blocks
// exist only in the index of the packs, and a node reports them as lost once it looks at them. Therefore:
//   - Pause the jobs scrub and spot-check.
//   - Copy the image of the file system instead of the directory, because a node scans packs that have been copied.
//   - Do not kill a node while it frees blocks, because it then scans their packs too.
//
// The temporary directory needs room for a copy of the metadata.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"granary/prod/internal/storage/pack"
	"granary/prod/internal/storage/wal"
)

// options holds the command's flags.
type options struct {
	data, bucket            string
	photos, readable, small int
	allocate                bool
}

// objectsMax keeps the numbers of the blocks within 32 bits.
const objectsMax = 1_000_000_000

func main() {
	var o options
	flag.StringVar(&o.data, "data", "", "data `directory`")
	flag.StringVar(&o.bucket, "bucket", "", "`name` of an existing bucket")
	flag.IntVar(&o.photos, "photos", 0, "objects of 4 MiB, with sequential keys")
	flag.IntVar(&o.readable, "readable", 0, "how many of the photos have valid blocks")
	flag.IntVar(&o.small, "small", 0, "objects of 256 bytes, with random keys")
	flag.BoolVar(&o.allocate, "allocate", false, "allocate the packs' space, for a file system in a sparse image")
	flag.Parse()
	if flag.NArg() > 0 || o.data == "" || o.bucket == "" {
		flag.Usage()
		os.Exit(2)
	}
	if err := fillStore(o, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "fillstore:", err)
		os.Exit(1)
	}
}

func (o options) metadataPath() string { return filepath.Join(o.data, "metadata.db") }

func (o options) packsPath() string { return filepath.Join(o.data, "blocks", "packs") }

func (o options) validate() error {
	exists := func(path string) bool { _, err := os.Stat(path); return err == nil }
	switch {
	case min(o.readable, o.small) < 0 || o.readable > o.photos || max(o.photos, o.small) > objectsMax:
		return fmt.Errorf("the counts must be from 0 to %d, and -readable at most -photos", objectsMax)
	case exists(wal.FilePaths(o.metadataPath())[0]):
		return errors.New("the node is running, or was not stopped cleanly")
	case exists(filepath.Join(o.data, "ENCRYPTION")):
		return errors.New("encrypted stores are not supported")
	case !exists(o.packsPath()):
		return fmt.Errorf("%s is missing: store an object of more than 32 KiB first, on ext4 or XFS", o.packsPath())
	}
	return nil
}

// fillStore adds the objects, and writes the keys of the readable photos to out.
func fillStore(o options, out io.Writer) error {
	if err := o.validate(); err != nil {
		return err
	}
	tree, err := openScratchTree(o.metadataPath())
	if err != nil {
		return err
	}
	defer tree.discard()
	g, err := newGenerator(o, tree)
	if err != nil {
		return err
	}
	if err := g.writeRecords(); err != nil {
		return err
	}
	if err := writeScattered(tree.db, o.metadataPath(), g.random); err != nil {
		return err
	}

	records := pack.SparseRecords{
		Hashes:  g.hashes,
		Size:    storedBlockBytes,
		Content: g.storedBlock,
		Grow:    (*os.File).Truncate,
	}
	if o.allocate {
		records.Grow = func(f *os.File, size int64) error {
			return os.NewSyscallError("fallocate", syscall.Fallocate(int(f.Fd()), 0, 0, size))
		}
	}
	err = pack.AppendSparse(o.packsPath(), records)
	for photo := 0; photo < o.photos && err == nil; photo++ {
		if g.isReadable(photo) {
			_, err = fmt.Fprintf(out, "%s\n", photoKey(photo))
		}
	}
	return err
}
