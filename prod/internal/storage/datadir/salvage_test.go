package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/encrypt"

	"granary/core/cluster/migration"
	"granary/core/layout"
	"granary/core/lib/codec"
	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/node"
	"granary/core/s3/ssec"
	"granary/core/store/bucket"
	"granary/core/store/object/model"
	"granary/core/store/table/replica"
	"granary/core/store/table/rowkey"
	"granary/prod/internal/config"
	"granary/prod/internal/storage/bolt"
	"granary/prod/internal/storage/datadir/adminsock"
	"granary/prod/internal/storage/diskfs"
	"granary/prod/internal/storage/salvage"
	"granary/prod/internal/system/encryption"
	"granary/prod/internal/system/sched"
	"granary/sim/testtier"
)

func zeroAll(b []byte) []byte { return make([]byte, len(b)) }

// putEveryKind writes 8 current objects, 2 more with SSE-C, and 2 noncurrent versions.
func (f *salvageFixture) putEveryKind(class string) {
	f.putAll(10, "small", "overwritten", "deleted", "versioned", "marked")
	f.putAll(20<<10, "overwritten")
	f.putAll(0, "empty", "folder/", "folder//é ?")
	f.remove("deleted")
	f.must(f.client.EnableVersioning(f.Context(), salvageBucket))
	f.putAll(40<<10, "versioned")
	f.remove("marked")

	opts := minio.PutObjectOptions{StorageClass: class}
	f.put("small/large", 300<<10, opts)
	f.put("multipart", 5<<20+9, opts)
	opts.ServerSideEncryption, _ = encrypt.NewSSEC(make([]byte, ssec.KeySize))
	f.put("sse-c/small", 10, opts)
	f.put("sse-c/multipart", 5<<20+9, opts)
}

func TestSalvageOneNodeOfThree(t *testing.T) {
	ds := startThreeNodes(t, func(_ int, c *config.Config) { c.S3.StallTimeout = waitMax })
	f := newSalvageFixture(t, ds[0])
	f.putEveryKind("")
	f.stopConverged(ds)
	a, b := ds[1].dir.path, ds[2].dir.path
	f.expect(salvage.Summary{Recovered: 8, Encrypted: 2}, a)

	// One node's metadata locates another's blocks, and fills its gaps.
	f.damage(filepath.Join(a, metadataName), func(b []byte) []byte { clear(b[:100]); return b })
	f.must(os.RemoveAll(filepath.Join(b, blocksName)))
	f.expect(salvage.Summary{Recovered: 5, Lost: 3, Encrypted: 2}, b)
	f.opts.Versions, f.opts.SSECKeys = true, []*ssec.Key{ssec.NewKey([32]byte{1}), ssec.NewKey([32]byte{})}
	f.expect(salvage.Summary{Recovered: 12}, a, b)
}

func TestSalvageTwoNodesOfEncryptedErasureCode(t *testing.T) {
	params := layout.DefaultParams()
	params.Data = 2
	var keys []string
	ds := startThreeNodesWith(t, params, func(i int, c *config.Config) {
		keys = append(keys, keyFile(t, encryption.GenerateMasterKey()))
		c.Encryption.KeyFile, c.S3.StallTimeout = keys[i], waitMax
	})
	f := newSalvageFixture(t, ds[0])
	f.putEveryKind("STANDARD_IA")
	f.stopConverged(ds)
	a, b := ds[1].dir.path, ds[2].dir.path

	f.keyFiles = keys[1:2]
	if _, err := f.run(t.TempDir(), a, b); !errors.Is(err, ErrWrongEncryptionKey) || !strings.Contains(err.Error(), b) {
		t.Errorf("without the second key: %v", err)
	}
	if s, _ := f.salvage(a); s.Partial+s.Lost == 0 {
		t.Errorf("one node is enough, so the objects are not coded: %+v", s)
	}
	f.keyFiles = []string{keys[2], keys[1]}
	f.expect(salvage.Summary{Recovered: 8, Encrypted: 2}, a, b)

	for _, path := range []string{a + "/" + dataKeyName, a + "/" + formatName, b + "/blocks/" + diskName} {
		f.damage(path, zeroAll)
	}
	f.expect(salvage.Summary{Recovered: 8, Encrypted: 2}, a, b)

	if disk := b + "/blocks/"; diskfs.HasPacks(disk) { // the packs alone suffice
		for _, name := range []string{"blocks", "tmp", diskName, lockName, "packs/INDEX"} {
			f.must(os.RemoveAll(disk + name))
		}
		f.expect(salvage.Summary{Recovered: 8, Encrypted: 2}, a, b)

		// A file system check gives them other names.
		packs, _ := filepath.Glob(a + "/blocks/packs/*.pack")
		for i, path := range packs {
			f.must(os.Rename(path, fmt.Sprint(a, "/blocks/packs/#", i)))
		}
		f.expect(salvage.Summary{Recovered: 8, Encrypted: 2}, a, b)
	}
}

// TestSalvageUncoveredBucket checks that a bucket whose rows were on other nodes does not pass for an empty one.
func TestSalvageUncoveredBucket(t *testing.T) {
	ds := startThreeNodesWith(t, layout.Params{Replicas: 2, Partitions: 256},
		func(_ int, c *config.Config) { c.S3.StallTimeout = waitMax })
	f := newSalvageFixture(t, ds[0])
	f.putAll(10, "a")
	key := replica.NewReader(nil, replica.GlobalPK()).KeyOf(replica.Bucket, []byte(salvageBucket))
	for _, d := range ds {
		f.await(d, "bucket row", func() (found bool) {
			f.must(d.kv.View(func(r kv.Reader) error { found = r.Get(key) != nil; return nil }))
			return found
		})
	}
	for _, d := range ds {
		f.must(d.StopWithShortTimeout())
	}
	var files, gaps int64
	for _, d := range ds {
		s, _ := f.salvage(d.dir.path)
		files, gaps = files+s.Recovered+s.Stale, gaps+s.Gaps
	}
	if files == 0 || files+gaps < 3 {
		t.Errorf("%d files and %d gaps", files, gaps)
	}
}

// TestSalvageZeroedPages zeroes a random 1 % of the pages of the tree and of the value files.
func TestSalvageZeroedPages(t *testing.T) {
	const pageSize = 4096
	objects := testtier.Repetitions(400, 10_000)
	d := start(t, options(t.TempDir()))
	f := newSalvageFixture(t, d)
	name := func(i int) string { return fmt.Sprintf("%d/%d", i%7, i) }
	sizes := []int{10, 100, 100, 500, 1000, 1000, 1500, 3000, 16_000, 40_000}
	for i := range objects + objects/10 {
		f.putAll(sizes[i%len(sizes)], name(i))
	}
	f.must(newTestSnapshotter(d).takeSnapshot(t.Context())) // a checkpoint, so that freed pages will hold old rows
	for i := range objects / 10 {
		f.remove(name(11 * i))
		f.putAll(200, name(11*i+1))
	}
	f.must(d.StopWithShortTimeout())
	f.must(os.RemoveAll(d.dir.filePath(snapshotsName)))
	tree := d.dir.filePath(metadataName)
	files, _ := filepath.Glob(tree + "-values/*")

	for seed := range testtier.Repetitions(1, 5) {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		var restores []func()
		for _, path := range append(files, tree) {
			restores = append(restores, f.damage(path, func(b []byte) []byte {
				pages := len(bytes.TrimRight(b, "\x00")) / pageSize
				for _, page := range random.Perm(pages)[:(pages+50)/100] {
					clear(b[page*pageSize:][:pageSize])
				}
				return b
			}))
		}
		s, current := f.salvage(d.dir.path)
		t.Logf("seed %d: %d of %d objects: %+v", seed, current, objects, s)
		// In a small store, a few unlucky pages hold more than a tenth of the rows.
		if current < objects*testtier.Repetitions(70, 90)/100 {
			t.Error("too few objects")
		}
		for _, restore := range restores {
			restore()
		}
	}

	zeroPages := func(matches func(page []byte) bool) (restore func()) {
		return f.damage(tree, func(b []byte) []byte {
			for page := range slices.Chunk(b, pageSize) {
				if matches(page) {
					clear(page)
				}
			}
			return b
		})
	}
	// A page starts with its 64-bit number, whose upper half is zero here, and its type.
	isBranch := func(page []byte) bool { return bytes.HasPrefix(page[4:], []byte{0, 0, 0, 0, 1, 0}) }

	// With every trace of a key gone, only the bounds of a gap can account for it.
	restore := zeroPages(func(page []byte) bool { return !isBranch(page) && bytes.Contains(page, []byte(name(150))) })
	if s, current := f.salvage(d.dir.path); current == objects || s.Gaps == 0 || s.Recovered == 0 {
		t.Errorf("without the leaves of one key: %d objects, %+v", current, s)
	}
	restore()

	zeroPages(isBranch)
	f.damage(tree, func(b []byte) []byte { clear(b[:2*pageSize]); return b })
	if s, current := f.salvage(d.dir.path); current != objects || s.Recovered > 0 {
		t.Errorf("without the branch and meta pages: %d objects, %+v", current, s)
	}
}

// TestSalvageCrashedNode takes away more and more of a node.
func TestSalvageCrashedNode(t *testing.T) {
	onSmallDisk(t, func(blockDevice string) { testSalvageCrashedNode(t, blockDevice) })
}

func testSalvageCrashedNode(t *testing.T, blockDevice string) {
	opts, place := diskSnapshotOptions(t, blockDevice)
	opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
	d := start(t, opts)
	f, disk := newSalvageFixture(t, d), string(place)
	f.keyFiles = []string{opts.Config.Encryption.KeyFile}
	f.putAll(5000, "kept", "overwritten", "deleted")
	f.putAll(50_000, "large")
	f.must(newTestSnapshotter(d).takeSnapshot(t.Context()))
	f.must(updateDiskSnapshot(t, d, true))
	f.putAll(10, "overwritten", "new", "newer")
	f.remove("deleted")

	mount := t.TempDir()
	dir := filepath.Join(mount, "var/lib/granary")
	f.must(os.Remove(d.dir.filePath(adminsock.Name)))
	f.must(copyRunningNode(d, dir))
	f.must(d.StopWithShortTimeout())
	f.expect(salvage.Summary{Recovered: 5}, mount, disk)
	f.must(os.RemoveAll(filepath.Join(dir, metadataName+"-values")))
	f.expect(salvage.Summary{Recovered: 5}, mount, disk)

	f.opts.Buckets = []string{salvageBucket}
	for _, log := range []string{"-log0", "-log1"} {
		f.damage(filepath.Join(dir, metadataName+log), func(b []byte) []byte {
			return bytes.ReplaceAll(b, []byte("overwritten"), []byte("OVERWRITTEN"))
		})
	}
	f.expect(salvage.Summary{Stale: 5, Gaps: 1}, mount, disk)
	for _, size := range []int64{100, 0} {
		f.must(os.Truncate(filepath.Join(dir, metadataName+"-log0"), size))
		f.must(os.Truncate(filepath.Join(dir, metadataName+"-log1"), size))
		f.expect(salvage.Summary{Stale: 4, Gaps: 1}, mount, disk)
	}
	f.must(os.Remove(filepath.Join(dir, metadataName)))
	f.expect(salvage.Summary{Stale: 3, Lost: 1, Gaps: 1}, mount)
	f.expect(salvage.Summary{Stale: 4, Gaps: 1}, disk)
}

func TestSalvageRefusals(t *testing.T) {
	d, other := start(t, options(t.TempDir())), start(t, options(t.TempDir()))
	f := newSalvageFixture(t, d)
	dir := d.dir.path
	to := filepath.Join(t.TempDir(), "new")
	expect := func(want, to string, paths ...string) {
		t.Helper()
		if _, err := f.run(to, paths...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	expect("stop the node", to, dir)
	f.must(errors.Join(d.StopWithShortTimeout(), other.StopWithShortTimeout()))
	expect("different clusters", to, dir, other.dir.path)
	expect("is mounted", to, dir, t.TempDir())
	expect("no metadata", to, d.dir.filePath(blocksName))
	expect("inside the source", filepath.Join(dir, "a/b"), dir)
	expect("inside the source", dir+"-out", filepath.Dir(dir))
	expect("not empty", other.dir.path, dir)
	f.must(d.dir.raiseLevel(99))
	expect("99", to, dir)
	if _, err := os.Stat(to); err == nil {
		t.Error("a refusal has created the destination")
	}
}

func TestSalvageReadOnlyMountAndFullDestination(t *testing.T) {
	onSmallDisk(t, func(small string) {
		d := start(t, options(t.TempDir()))
		f, dir := newSalvageFixture(t, d), d.dir.path
		f.putAll(600<<10, "a", "b")
		f.must(d.StopWithShortTimeout())
		f.must(exec.Command("mount", "-o", "bind,ro", dir, dir).Run())
		defer syscall.Unmount(dir, 0)
		if err := os.Remove(d.dir.filePath(lockName)); !errors.Is(err, syscall.EROFS) {
			t.Fatalf("the mount is writable: %v", err)
		}
		f.expect(salvage.Summary{Recovered: 2}, dir)

		f.must(exec.Command("mount", "-t", "tmpfs", "-o", "size=1m", "none", small).Run())
		if _, err := f.run(small, dir); err == nil || !strings.Contains(err.Error(), "destination is full") {
			t.Errorf("got %v", err)
		}
		if !hasAnyEntry(small, "objects/files/a") || hasAnyEntry(small, "objects/files/b", salvage.ManifestName) {
			t.Errorf("rule 2: the destination has %v", f.fingerprint(small))
		}
	})
}

// TestSalvageLocalRecords checks the records other than rows that affect the result.
func TestSalvageLocalRecords(t *testing.T) {
	d := start(t, options(t.TempDir()))
	f, dir := newSalvageFixture(t, d), d.dir.path
	f.putAll(10, "merged", "only-accepted")
	f.must(d.StopWithShortTimeout())
	env := sched.New([32]byte{}, sched.Options{})
	defer env.Stop(taskTimeout)
	edit := func(change func(kv.Writer)) {
		store, err := bolt.Open(env, d.dir.filePath(metadataName), bolt.DefaultOptions())
		f.must(err)
		f.must(errors.Join(store.Update(t.Context(), func(w kv.Writer) error { change(w); return nil }), store.Close()))
	}
	put := func(w kv.Writer, key string, kind codec.Kind, v any) {
		sealed, _ := codec.Seal(kind, 1, v)
		w.Put([]byte(key), sealed)
	}
	const kindStoreFormat, kindAcceptor = 0x0f, 0x24

	// A power failure can leave an acknowledged conditional write in the acceptors alone.
	edit(func(w kv.Writer) {
		var registry replica.Registry
		model.RegisterTables(&registry, bucket.RegisterTables(&registry))
		var proposal replica.Proposal
		var voted []byte
		for _, key := range slices.Backward(kv.Keys(w, []byte{rowkey.First}, nil)) {
			if schema, at, err := registry.ParseKey(key); err == nil && bytes.Contains(key, []byte("only-accepted")) {
				row, _ := schema.Unseal(bytes.Clone(w.Get(key)))
				table, _, _ := schema.Describe()
				proposal.Rows, voted = append(proposal.Rows, replica.Row{Table: table, Sort: at.Sort, Value: row}), key
				w.Delete(key)
			}
		}
		put(w, keyspace.RowAcceptor+string(voted), kindAcceptor, replica.Acceptor{Accepted: &proposal})
	})
	f.expect(salvage.Summary{Recovered: 1, Stale: 1}, dir)

	// A row that this version cannot decode casts doubt on the readable copy of another node.
	other := t.TempDir()
	f.must(os.CopyFS(other, os.DirFS(dir)))
	var rowKey, original []byte
	edit(func(w kv.Writer) {
		for _, key := range kv.Keys(w, []byte{rowkey.First}, nil) {
			if bytes.HasSuffix(key, []byte("merged")) && replica.TableID(rowkey.Table(key)) == replica.Object {
				rowKey, original = bytes.Clone(key), bytes.Clone(w.Get(key))
			}
		}
		newer := bytes.Clone(original[:len(original)-crc32.Size])
		newer[1]++ // the version of the record
		w.Put(rowKey, binary.BigEndian.AppendUint32(newer, crc32.Checksum(newer, crc32.MakeTable(crc32.Castagnoli))))
	})
	f.expect(salvage.Summary{Lost: 1, Stale: 1}, dir)
	f.expect(salvage.Summary{Stale: 2}, dir, other)
	edit(func(w kv.Writer) { w.Put(rowKey, original) })

	edit(migration.Guard{Newest: 1, Replacement: true}.Put)
	f.expect(salvage.Summary{Stale: 2, Gaps: 3}, dir) // both buckets, and their list

	edit(func(w kv.Writer) {
		put(w, keyspace.StoreFormat, kindStoreFormat, node.StoreFormat{Format: node.DataFormat, Level: 99})
	})
	if _, err := f.run(t.TempDir(), dir); !errors.Is(err, salvage.ErrUnsupported) {
		t.Errorf("a store of a newer level: %v", err)
	}
}
