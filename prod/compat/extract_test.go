package compat

import (
	"encoding/hex"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"granary/core/store/block"
	"granary/prod/internal/storage/pack"
	"granary/prod/internal/system/durable"
	"granary/sim/testtier"
)

// TestExtractProgram checks the description of the on-disk format, by running the reader that was written from it.
func TestExtractProgram(t *testing.T) {
	testtier.SkipSlow(t)
	for _, program := range []string{"python3", "zstd"} {
		_, err := exec.LookPath(program)
		if err != nil && os.Getenv("CI") != "true" {
			t.Skip(err)
		}
		check(t, err)
	}
	archives, err := filepath.Glob("testdata/*/plain" + archiveSuffix)
	check(t, err)
	for _, archive := range archives {
		checkExtraction(openFixture(t, strings.TrimSuffix(archive, archiveSuffix)), "")
	}

	// The first release writes no compressed blocks, so compress them here. Also damage the block of one object.
	c := openFixture(t, "testdata/0.1.0/plain")
	var damaged string
	for _, o := range c.Objects {
		if o.Key == "plain-block" {
			damaged = o.SHA256
		}
	}
	compressor, err := zstd.NewWriter(nil)
	check(t, err)
	blocks, err := filepath.Glob(filepath.Join(c.dataDir(0), "blocks/blocks/*/*"))
	check(t, err)
	for _, path := range blocks {
		content := readFile(t, path)
		if content = content[:len(content)-1]; hashOf(content) == damaged {
			content[0] ^= 1
		}
		writeFile(t, path, append(compressor.EncodeAll(content, nil), 1))
	}
	checkExtraction(c, damaged)

	moveIntoPack(t, filepath.Join(c.dataDir(0), "blocks"), blocks)
	checkExtraction(c, damaged)

	// A file system check gives the pack another name.
	packs, err := filepath.Glob(filepath.Join(c.dataDir(0), "blocks/packs/*.pack"))
	check(t, err)
	check(t, os.Rename(packs[0], filepath.Join(filepath.Dir(packs[0]), "#12")))
	checkExtraction(c, damaged)
}

// moveIntoPack replaces block files with a pack in which each block has four records: one with a damaged header, one
// that is erased, the intact one, and a torn one. The first two must not hide the third, and the last must not win.
func moveIntoPack(t *testing.T, disk string, paths []string) {
	dir := filepath.Join(disk, "packs")
	store, err := pack.Open(durable.Dir{}, pack.Options{Dir: dir, NoSync: true, IsHeld: func() bool { return true }})
	check(t, err)
	for _, path := range paths {
		hash, err := hex.DecodeString(filepath.Base(path))
		check(t, err)
		for range 4 {
			check(t, store.Write(durable.Dir{}, block.Hash(hash), readFile(t, path), func() {}))
		}
		check(t, os.Remove(path))
	}

	records, err := pack.Locate(dir)
	check(t, err)
	raw := readFile(t, records[0].Path)
	for r := range slices.Chunk(records, 4) {
		raw[r[0].Offset-pack.HeaderSize+37] ^= 0x80 // the length grows by 8 MiB
		clear(raw[r[1].Offset-pack.HeaderSize : r[1].Offset+r[1].Size+1])
		raw[r[3].Offset] ^= 1
	}
	writeFile(t, records[0].Path, raw)
}

// checkExtraction expects extract.py to write exactly the current objects, except that it must report and skip
// those that use SSE-C or whose SHA-256 hash equals damaged.
func checkExtraction(c *cluster, damaged string) {
	t, folder := c.t, c.t.TempDir()
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "python3", "-", c.dataDir(0), folder)
	// Reading the program here makes the test cache depend on it.
	cmd.Stdin, cmd.Stderr = strings.NewReader(string(readFile(t, "../../docs/reference/extract.py"))), &stderr
	if err := cmd.Run(); cmd.ProcessState.ExitCode() != 3 {
		t.Fatalf("extract.py: %v, want exit status 3\n%s", err, &stderr)
	}

	got := map[string]string{}
	want := map[string]string{}
	skipped := 0
	for _, o := range c.Objects {
		switch name := o.Bucket + "/" + o.Key; {
		case !o.Current:
		case o.SSEC || o.SHA256 == damaged:
			skipped++
			if !strings.Contains(stderr.String(), "skipped '"+name+"'") {
				t.Errorf("no message about %s", name)
			}
		default:
			want[name] = o.SHA256
		}
	}
	check(t, fs.WalkDir(os.DirFS(folder), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !strings.HasPrefix(name, "mail") { // the manifest omits mail
			got[name] = hashOf(readFile(t, filepath.Join(folder, name)))
		}
		return err
	}))
	if !maps.Equal(got, want) || strings.Count(stderr.String(), "\n") != skipped {
		t.Errorf("extracted %v\nwant %v\nand %d messages; got:\n%s", got, want, skipped, &stderr)
	}
}
