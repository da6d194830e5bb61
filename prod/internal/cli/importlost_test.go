package cli

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	s3client "granary/core/s3/client"
	"granary/core/s3/tagging"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/pack"
)

// listBlocks returns the blocks of the --dev store below dir.
func listBlocks(t *testing.T, dir string) (blocks []pack.Location) {
	t.Helper()
	if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == "blocks" {
			blocks, err = diskfs.LocateBlocks(path)
			return cmp.Or(err, fs.SkipAll)
		}
		if errors.Is(err, fs.ErrNotExist) { // a temporary file of the running node
			return nil
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	return blocks
}

// loseShortestBlock destroys the smallest of the blocks that are not in kept. That is the last block of an object, so a
// GET fails only after its status has been sent.
func loseShortestBlock(t *testing.T, dir string, kept []pack.Location) {
	t.Helper()
	blocks := slices.DeleteFunc(listBlocks(t, dir), func(at pack.Location) bool { return slices.Contains(kept, at) })
	shortest := slices.MinFunc(blocks, func(a, b pack.Location) int { return cmp.Compare(a.Size, b.Size) })
	for _, at := range blocks {
		if at.Hash == shortest.Hash { // a block that was uploaded twice has two records, until maintenance erases one
			destroyBlock(t, at)
		}
	}
}

func destroyBlock(t *testing.T, at pack.Location) {
	t.Helper()
	f, err := os.OpenFile(at.Path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if at.Offset == 0 {
		err = os.Remove(at.Path)
	} else {
		_, err = f.WriteAt(make([]byte, pack.HeaderSize), at.Offset-pack.HeaderSize)
	}
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// TestImportUnreadableVersions checks that a lost copy is copied again although its ETag is equal, and that an old
// version which the source cannot read is named, and neither holds back nor repeats the newer ones.
func TestImportUnreadableVersions(t *testing.T) {
	here := t.TempDir()
	there := t.TempDir()
	ctx := t.Context()
	from, _ := startDevStore(t, there, "old")
	to, _ := startDevStore(t, here, "old")
	if err := errors.Join(from.CreateBucket(ctx), from.SetVersioning(ctx, s3client.VersioningEnabled)); err != nil {
		t.Fatal(err)
	}

	put := func(key string, size int, h http.Header) []byte {
		t.Helper()
		content := make([]byte, size)
		rand.Read(content)
		if _, err := from.Put(ctx, key, h, bytes.NewReader(content), int64(size)); err != nil &&
			!errors.Is(err, s3client.ErrUnconfirmed) { // the ETag of an SSE-C object is no MD5
			t.Fatal(err)
		}
		return content
	}
	run := func(code int, want string, args ...string) {
		t.Helper()
		args = append([]string{"import", from.Endpoint, "--key", from.Key}, args...)
		got, text := startGranaryWithInput(t, here, from.Secret+"\n", args...).awaitExit()
		if got != code || !regexp.MustCompile("(?s)"+want).MatchString(text) {
			t.Fatalf("%q: exit %d: %s\nwant %d: %s", args, got, text, code, want)
		}
	}
	// expectNewest checks the number of a key's versions, and the content of the newest ones.
	expectNewest := func(bucket, key string, count int, newest ...[]byte) {
		t.Helper()
		b := *to
		b.Name = bucket
		page, err := b.ListVersions(ctx, key, "", "")
		if err != nil || len(page.Versions) != count {
			t.Fatalf("%s has %d versions, %v; want %d", key, len(page.Versions), err, count)
		}
		for n, want := range newest {
			var got []byte
			v := &page.Versions[n]
			if err := b.GetRange(ctx, v, 0, v.Size, func(body io.Reader) (err error) {
				got, err = io.ReadAll(body)
				return err
			}); err != nil || !bytes.Equal(got, want) {
				t.Errorf("version %d of %s has other content, %v", n, key, err)
			}
		}
	}

	const large = 4<<20 + 100_000
	first := put("a", large, nil)
	run(0, "all found", "old:plain", "--latest", "--skip", "versioning")
	plain, clientTags := *to, tagging.Set{{Key: "keep", Value: "yes"}}
	plain.Name = "plain"
	if err := plain.SetTags(ctx, "a", "", clientTags); err != nil {
		t.Fatal(err)
	}
	loseShortestBlock(t, here, nil)
	run(0, "by ETag.*not verified: that the objects which this run did not copy are readable: 1", "old:plain",
		"--latest", "--skip", "versioning,readback")
	run(0, "by checksum.*copied 1 lost object again", "old:plain", "--latest", "--skip", "versioning")
	expectNewest("plain", "a", 1, first)
	if tags, err := plain.Tags(ctx, "a", ""); err != nil || !slices.Equal(tags, clientTags) {
		t.Errorf("the repaired object has the tags %v, %v; want the client's", tags, err)
	}

	second := put("a", 10, nil)
	run(0, "all found")
	loseShortestBlock(t, here, nil)
	run(0, "copied 1 lost object again")
	run(0, "all found")
	expectNewest("old", "a", 4, second, first)

	// The SSE-C version has the size of its neighbors, so that it must be compared with their copies.
	oldest := put("b", 10, nil)
	put("b", 10, http.Header{
		"X-Amz-Server-Side-Encryption-Customer-Algorithm": {"AES256"},
		"X-Amz-Server-Side-Encryption-Customer-Key":       {"a2tra2tra2tra2tra2tra2tra2tra2tra2tra2tra2s="},
		"X-Amz-Server-Side-Encryption-Customer-Key-Md5":   {"mT2HRsMGJ5IX5C+0rreZ8Q=="},
	})
	kept := listBlocks(t, there)
	put("b", large, nil)
	loseShortestBlock(t, there, kept)
	current := put("b", 10, nil)
	run(1, "old/b: old versions missing in the destination: 2, .*BlockLost")
	run(1, "old/b: old versions missing in the destination: 2, ", "--replace")
	expectNewest("old", "b", 2, current, oldest)
}
