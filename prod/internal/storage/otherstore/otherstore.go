// Package otherstore recognizes the data directories of MinIO, RustFS and Garage.
//
// These stores keep objects in formats of their own, so granary can neither serve such a directory nor import it as
// files. Recognition needs positive evidence: a path that cannot be examined counts as ordinary, and whoever goes on
// to use it reports the failure.
package otherstore

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// signature describes a kind of directory.
type signature struct {
	store     string
	marker    string // the name of an entry in the directory
	companion string // a relative path that must exist too, if the marker's name is not distinctive
	magic     string // if not empty, the marker must be a file that starts with these bytes
}

var signatures = []signature{
	// The root of a drive. RustFS comes first, because it can take over a drive of MinIO.
	{store: "RustFS", marker: ".rustfs.sys"},
	{store: "MinIO", marker: ".minio.sys"},
	// The directory of one object, in the current format and in that from before 2020.
	{store: "MinIO or RustFS", marker: "xl.meta", magic: "XL2 "},
	{store: "MinIO", marker: "xl.json", companion: "part.1"},
	// Garage's data_dir, its metadata_dir, and a volume that has the latter under its customary name.
	{store: "Garage", marker: "garage-marker"},
	{store: "Garage", marker: "cluster_layout", companion: "node_key"},
	{store: "Garage", marker: "data_layout", companion: "node_key"},
	{store: "Garage", marker: "meta", companion: "meta/data_layout"},
}

func (s signature) matches(dir string) bool {
	marker := filepath.Join(dir, s.marker)
	info, err := os.Stat(marker)
	if err != nil {
		return false
	}
	if _, err := os.Stat(filepath.Join(dir, s.companion)); err != nil {
		return false
	}
	return s.magic == "" || (info.Mode().IsRegular() && hasMagic(marker, s.magic))
}

func hasMagic(path, magic string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	head := make([]byte, len(magic))
	_, err = io.ReadFull(file, head)
	return err == nil && string(head) == magic
}

// CheckDir returns an error if a directory belongs to another store. Its message names the store, and explains how to
// move the objects. CheckDir does not search subdirectories.
func CheckDir(dir string) error {
	for _, s := range signatures {
		if s.matches(dir) {
			return fmt.Errorf("%s belongs to %s, whose files granary cannot read as objects. To move the objects, "+
				"run %[2]s on its data, and give its URL to granary import: see docs/how-to/import.md",
				filepath.Join(dir, s.marker), s.store)
		}
	}
	return nil
}

// CheckTree is like CheckDir, but also searches all directories below root. It returns nil early if ctx ends.
func CheckTree(ctx context.Context, root string) error {
	// The suffix makes the walk follow a root that is a symbolic link.
	start := filepath.Clean(root) + string(filepath.Separator)
	return filepath.WalkDir(start, func(path string, _ fs.DirEntry, _ error) error {
		if ctx.Err() != nil {
			return fs.SkipAll
		}
		for _, s := range signatures {
			if s.marker == filepath.Base(path) {
				return CheckDir(filepath.Dir(path))
			}
		}
		return nil
	})
}
