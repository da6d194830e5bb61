package datadir

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"granary/core/lib/kv"
	"granary/core/lib/kv/keyspace"
	"granary/core/lib/kv/keysum"
	"granary/core/node"
	"granary/prod/internal/system/encryption"
)

// flipBitInRecord flips a bit in every copy of a record in a bbolt file. offset counts from the end of the key.
func flipBitInRecord(t *testing.T, path, key string, offset int) {
	t.Helper()
	content, err := os.ReadFile(path)
	mustSucceed(t, err)
	head := append([]byte(key), keysum.PrependChecksum([]byte(key), nil)...)
	if !bytes.Contains(content, head) {
		t.Fatalf("%s has no record %q", path, key)
	}
	for rest := content; bytes.Contains(rest, head); {
		rest = rest[bytes.Index(rest, head)+len(key):]
		rest[offset] ^= 1
	}
	mustSucceed(t, os.WriteFile(path, content, 0o600))
}

// A flipped bit in any part of a job's position is reported by the check, but prevents neither a start nor a snapshot.
func TestFlippedBitInJobPosition(t *testing.T) {
	for part, offset := range map[string]int{"key checksum": 0, "form": keysum.Size, "value": keysum.Size + 8} {
		for _, isEncrypted := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, encrypted=%t", part, isEncrypted), func(t *testing.T) {
				opts := options(t.TempDir())
				if isEncrypted {
					opts.Config.Encryption.KeyFile = keyFile(t, encryption.GenerateMasterKey())
				}
				d := start(t, opts)
				putInline(t, d, "a")
				name, err := d.takeSnapshot(t.Context())
				mustSucceed(t, err, d.StopWithShortTimeout())

				for _, key := range []string{keyspace.BlockScrub, keyspace.TableScrub} {
					flipBitInRecord(t, d.dir.filePath(metadataName), key, offset)
					flipBitInRecord(t, snapshotPath(d.dir.path, name), key, offset)
				}
				found, err := runCheck(t.Context(), opts.Config, CheckOptions{})
				mustSucceed(t, err)
				if found.Faulty == 0 || found.Refusal != nil {
					t.Errorf("the check finds %q, and advises: %v", found.Faults, found.Refusal)
				}

				// A key that fails its checksum could belong to any record, and only a start corrects it.
				if offset >= keysum.Size {
					if !strings.Contains(fmt.Sprint(found.Faults), "starts over") {
						t.Errorf("the faults do not name their consequence: %q", found.Faults)
					}
					_, err = runRestore(t.Context(), opts.Config, name)
					mustSucceed(t, err)
				}

				d = start(t, opts)
				_, err = d.takeSnapshot(t.Context())
				mustSucceed(t, err, readInline(t, d, "a"))
			})
		}
	}
}

// Damage that appears while the node runs may stay until the next start, so snapshots have to tolerate it.
func TestSnapshotsTolerateDamagedDisposableRecords(t *testing.T) {
	onSmallDisk(t, func(mount string) {
		opts, place := diskSnapshotOptions(t, mount)
		d := start(t, opts)
		putInline(t, d, "a")
		_, keys := node.ListLocalRecordsForTest()
		mustSucceed(t, d.kv.Update(t.Context(), func(w kv.Writer) error {
			for _, key := range keys {
				w.Put([]byte(key), []byte("damaged"))
			}
			return nil
		}))

		_, err := d.takeSnapshot(t.Context())
		mustSucceed(t, err, updateDiskSnapshot(t, d, true))
		expectIntactSnapshot(t, d, place)
	})
}
