package mail

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"granary/core/api/k2v/client"
)

// Archive stores the files of backups, for example in a directory or an S3 bucket. Names are slash-separated
// paths. Implementations must be safe for concurrent use.
//
// Each bucket of the mail store has its own folder:
//
//	BUCKET/snapshots/TIME   the K2V items other than summaries, the checkpoints, and the list of messages
//	BUCKET/messages/BLOB    the content and the summary of one message, shared by all snapshots
//	BUCKET/reported/BLOB    marks a message whose missing summary has already failed a backup
type Archive interface {
	// Put stores a file atomically and durably.
	Put(ctx context.Context, name string, content []byte) error
	// Get returns the content of a file, or nil if it does not exist.
	Get(ctx context.Context, name string) ([]byte, error)
	// List returns the base names of the files in a folder, in any order. A missing folder is empty.
	List(ctx context.Context, folder string) ([]string, error)
	// Delete removes a file, if it exists.
	Delete(ctx context.Context, name string) error
}

const (
	snapshotsFolder = "/snapshots"
	messagesFolder  = "/messages"
	reportedFolder  = "/reported"
	snapshotLayout  = "2006-01-02T15-04-05.000Z"
	archiveMagic    = "granary mail backup 1\n"
)

func snapshotFile(bucket string, at time.Time) string {
	return bucket + snapshotsFolder + "/" + at.UTC().Format(snapshotLayout)
}

func messageFile(bucket, blob string) string { return bucket + messagesFolder + "/" + blob }

// ListSnapshots returns the times of the snapshots of a bucket, oldest first. The snapshots of DirectoryBucket
// stand for the backups of all users.
func ListSnapshots(ctx context.Context, archive Archive, bucket string) (times []time.Time, err error) {
	names, err := archive.List(ctx, bucket+snapshotsFolder)
	for _, name := range names {
		if at, err := time.Parse(snapshotLayout, name); err == nil {
			times = append(times, at)
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times, err
}

// archiveFile is the decoded content of a file in an Archive. All values are stored as the bucket holds them,
// so those that are encrypted there remain encrypted.
//
// The encoding consists of archiveMagic, a sequence of records, and the SHA-256 of the file's name and all
// preceding bytes. A record is a type byte and three fields, each preceded by its length as a varint:
//
//	'i'  partition key  sort key  value     one record for each concurrent value
//	'o'  object key     empty     content
//	'm'  blob ID        empty     empty     a message file that the snapshot includes
type archiveFile struct {
	items    []client.Entry
	objects  []archivedObject
	messages []string

	withoutSummary []string // the messages whose summary the bucket lacks, sorted; not encoded
}

type archivedObject struct {
	key     string
	content []byte
}

// addItems adds the items of a partition that have a value.
func (f *archiveFile) addItems(pk string, items []client.Item) {
	for _, item := range items {
		if values := item.LiveValues(); len(values) > 0 {
			f.items = append(f.items, client.Entry{PK: pk, SK: item.SortKey, Values: values})
		}
	}
}

func isProfileEntry(e client.Entry) bool { return e.PK == accountPartition && e.SK == profileKey }

// decodeProfile returns the profile in a user's snapshot. Errors: ErrDamaged, ErrUnsupported.
func (f *archiveFile) decodeProfile() (profile, error) {
	i := slices.IndexFunc(f.items, isProfileEntry)
	if i < 0 {
		return profile{}, fmt.Errorf("the snapshot is %w: it has no profile", ErrDamaged)
	}
	return decodeProfile(f.items[i].Values[0])
}

func archiveChecksum(name string, data []byte) []byte {
	h := sha256.New()
	h.Write([]byte(name))
	h.Write(data)
	return h.Sum(nil)
}

func (f *archiveFile) encode(name string) []byte {
	data := []byte(archiveMagic)
	add := func(kind byte, first, second string, value []byte) {
		data = append(data, kind)
		for _, field := range [][]byte{[]byte(first), []byte(second), value} {
			data = append(binary.AppendUvarint(data, uint64(len(field))), field...)
		}
	}

	for _, e := range f.items {
		for _, v := range e.Values {
			add('i', e.PK, e.SK, v)
		}
	}

	for _, blob := range f.messages {
		add('m', blob, "", nil)
	}
	for _, o := range f.objects {
		add('o', o.key, "", o.content)
	}
	return append(data, archiveChecksum(name, data)...)
}

// decodeArchiveFile decodes the file with the given name. The result refers to data. Errors: ErrDamaged.
func decodeArchiveFile(name string, data []byte) (*archiveFile, error) {
	damaged := fmt.Errorf("the backup file %s is missing or %w", name, ErrDamaged)
	end := len(data) - sha256.Size
	if end < len(archiveMagic) || !bytes.HasPrefix(data, []byte(archiveMagic)) ||
		!bytes.Equal(data[end:], archiveChecksum(name, data[:end])) {
		return nil, damaged
	}

	f := &archiveFile{}
	for data = data[len(archiveMagic):end]; len(data) > 0; {
		kind, fields := data[0], [3][]byte{}
		data = data[1:]
		for i := range fields {
			size, n := binary.Uvarint(data)
			if n <= 0 || size > uint64(len(data)-n) {
				return nil, damaged
			}
			fields[i], data = data[n:n+int(size)], data[n+int(size):]
		}

		first := string(fields[0])
		second := string(fields[1])
		last := len(f.items) - 1
		switch {
		case kind == 'i' && last >= 0 && f.items[last].PK == first && f.items[last].SK == second:
			f.items[last].Values = append(f.items[last].Values, fields[2])
		case kind == 'i':
			f.items = append(f.items, client.Entry{PK: first, SK: second, Values: []client.Value{fields[2]}})
		case kind == 'o':
			f.objects = append(f.objects, archivedObject{first, fields[2]})
		case kind == 'm' && isBlobName(first):
			f.messages = append(f.messages, first)
		default:
			return nil, damaged
		}
	}
	return f, nil
}

// readArchiveFile reads and decodes a file. Errors: ErrDamaged, also if the file does not exist.
func readArchiveFile(ctx context.Context, archive Archive, name string) (*archiveFile, error) {
	data, err := archive.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	return decodeArchiveFile(name, data)
}

// ReadArchivedObject returns the archive's copy of an object in a user's bucket, exactly as the bucket stored it. It
// needs no user's key. It returns nil if there is no intact copy, as for the search index, which is never archived.
//
// Errors: those of the archive.
func ReadArchivedObject(ctx context.Context, archive Archive, bucket, key string) ([]byte, error) {
	var name string
	switch blob, isMessage := strings.CutPrefix(key, rawPrefix); {
	case isMessage && isBlobName(blob):
		name = messageFile(bucket, blob)
	case strings.HasPrefix(key, statePrefix):
		times, err := ListSnapshots(ctx, archive, bucket)
		if err != nil {
			return nil, err
		}
		if len(times) == 0 {
			return nil, nil
		}
		name = snapshotFile(bucket, times[len(times)-1])
	default:
		return nil, nil
	}

	f, err := readArchiveFile(ctx, archive, name)
	if isDamaged(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	for _, o := range f.objects {
		if o.key == key {
			return o.content, nil
		}
	}
	return nil, nil
}

// isBlobName reports whether name is a BlobID in hexadecimal, and therefore safe as a file name.
func isBlobName(name string) bool {
	return len(name) == 2*len(BlobID{}) && strings.Trim(name, "0123456789abcdef") == ""
}

// isBucketName reports whether name has only the characters of a bucket name, and is safe as a folder name.
func isBucketName(name string) bool {
	return name != "" && name[0] != '.' && strings.Trim(name, "0123456789abcdefghijklmnopqrstuvwxyz.-") == ""
}

// pruneSnapshots deletes all but the newest keep snapshots of a bucket, and the messages that only those
// included. It leaves messages alone that no snapshot includes, since a running backup may have uploaded them.
// The snapshots are deleted last, so that the next call completes an interrupted one.
//
// Errors: ErrDamaged, before anything is deleted, if the newest snapshot shows that the account has lost an item.
func (s *server) pruneSnapshots(ctx context.Context, archive Archive, bucket string, keep int) error {
	times, err := ListSnapshots(ctx, archive, bucket)
	if err != nil {
		return err
	}
	if len(times) <= keep {
		return nil
	}

	expired := times[:len(times)-keep]
	var unused []string
	var newest *archiveFile
	seen := map[string]bool{}

	// Read the newest snapshots first, so that seen has all messages of the kept ones before an expired one
	// is examined. A damaged snapshot that is kept is an error, since its messages would look unused.
	for i, at := range slices.Backward(times) {
		f, err := readArchiveFile(ctx, archive, snapshotFile(bucket, at))
		if i < len(expired) && isDamaged(err) {
			// It is deleted below. Its list of messages is unknown, so those that only it included stay
			// behind.
			continue
		} else if err != nil {
			return err
		}

		// If the account has lost an item, such as an encryption key, its newest snapshot lacks it too. An
		// older snapshot may then be the last usable one, so each is compared with the newest before anything
		// is deleted.
		if newest == nil {
			newest = f
		} else if err := s.newBucket(bucket).checkSupersedes(ctx, newest, f, at); err != nil {
			return err
		}

		for _, blob := range f.messages {
			if !seen[blob] && i < len(expired) {
				unused = append(unused, messageFile(bucket, blob))
			}
			seen[blob] = true
		}
	}

	// Only the expired snapshots show that these messages may go, so they must outlast the messages.
	err = s.transferEach(ctx, len(unused), func(ctx context.Context, i int) error {
		return archive.Delete(ctx, unused[i])
	})
	for i := 0; err == nil && i < len(expired); i++ {
		err = archive.Delete(ctx, snapshotFile(bucket, expired[i]))
	}
	return err
}

// pruneDirectorySnapshots deletes all but the newest keep snapshots of the directory, which maps the
// addresses of users to their buckets.
func pruneDirectorySnapshots(ctx context.Context, archive Archive, keep int) error {
	times, err := ListSnapshots(ctx, archive, DirectoryBucket)
	for i := 0; err == nil && i < len(times)-keep; i++ {
		err = archive.Delete(ctx, snapshotFile(DirectoryBucket, times[i]))
	}
	return err
}
