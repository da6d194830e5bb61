package content

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// GoSources returns the first size bytes of a tar archive of the Go distribution's src directory, in lexical order. It
// stands for real, compressible files, and depends on the version of the go command.
//
// Errors: the go command is missing, or its sources are unreadable or too small.
func GoSources(ctx context.Context, size int) ([]byte, error) {
	goroot, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return nil, fmt.Errorf("go env GOROOT: %w", err)
	}
	dir := filepath.Join(strings.TrimSpace(string(goroot)), "src")
	archive, err := tarPrefix(os.DirFS(dir), size)
	if err != nil {
		return nil, fmt.Errorf("archive %s: %w", dir, err)
	}
	return archive, nil
}

// tarPrefix returns the first size bytes of a tar archive of all regular files.
func tarPrefix(files fs.FS, size int) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if archive.Len() >= size {
			return fs.SkipAll
		}
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		data, err := fs.ReadFile(files, name)
		if err == nil {
			err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))})
		}
		if err == nil {
			_, err = w.Write(data)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if archive.Len() < size {
		return nil, fmt.Errorf("the archive has only %d of %d bytes", archive.Len(), size)
	}
	return archive.Bytes()[:size], nil
}

// Excerpt returns a copy of size bytes of an archive, which must be at least that long. Successive IDs select
// successive excerpts, and start again at the end. The ID replaces the first eight bytes, so that no store can
// deduplicate excerpts that fit into one block.
func Excerpt(archive []byte, id uint64, size int) []byte {
	from := int(id%uint64(len(archive)/size)) * size
	excerpt := bytes.Clone(archive[from : from+size])
	binary.LittleEndian.PutUint64(excerpt, id)
	return excerpt
}
