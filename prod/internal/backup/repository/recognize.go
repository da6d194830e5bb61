package repository

import (
	"encoding/json"
	"io"
	"regexp"
	"strings"
	"sync"
)

// FileRole is the role that a file would have in a repository, judging by its name.
type FileRole int

// The roles of files.
const (
	NoRole    FileRole = iota // no repository has a file of this name
	KeysRole                  // either copy of the keys
	PackRole                  // a pack
	EpochRole                 // a marker of the index, whose name is short enough for an ordinary file to have it too
	LeaseRole                 // the lease of a restore, whose name an ordinary file with a timestamp can have too
	OtherRole                 // the index, or another marker; Kopia can rebuild these from the keys and the packs
)

// fileRoles has one group for each role, in their order.
var fileRoles = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^(?:((?:kopia|granary)\.repository)|([pq][0-9a-f]{32}-s[0-9a-f]+)|` +
		`(c?x[ew][0-9]+)|(` + leasePrefix + `[0-9a-f]{12})|` +
		`(s[0-9a-f]{32}-s[0-9a-f]+|c?x[nrs][0-9_]+_[0-9a-f]{32}[-0-9a-fs]*|` +
		`granary\.(?:checking|clock|future|pruned|repacked|reported|reserve|suspects|verifying)))$`)
})

// RecognizeName returns the role of the file at a slash-separated path, and the path of its repository's keys. It knows
// the layout of an S3 destination, and that of a directory which was copied into a bucket.
func RecognizeName(path string) (role FileRole, keysPath string) {
	stem, isFromDirectory := strings.CutSuffix(path, blobSuffix)
	starts := []int{strings.LastIndexByte(stem, '/') + 1}

	// In a directory, the first characters of a long name become two folders.
	shard := starts[0] - len("p/123/")
	if isFromDirectory && shard >= 0 && stem[shard+1] == '/' && (shard == 0 || stem[shard-1] == '/') {
		starts = append(starts, shard)
	}

	for _, start := range starts {
		groups := fileRoles().FindStringSubmatch(strings.ReplaceAll(stem[start:], "/", ""))
		for i := 1; i < len(groups); i++ {
			if groups[i] != "" {
				return FileRole(i), stem[:start] + keysBlob + path[len(stem):]
			}
		}
	}
	return NoRole, ""
}

// RecognizeContent reports whether granary has written a file with KeysRole or PackRole. Other programs that use Kopia
// give their files the same names. It reads only the beginning, and returns false after an error. For
// EpochRole, it can tell only whether the file is one of Kopia's markers, and for LeaseRole, whether it is empty.
func RecognizeContent(role FileRole, file io.Reader) bool {
	if role == LeaseRole {
		_, err := io.ReadFull(file, make([]byte, 1))
		return err == io.EOF
	}
	if role == EpochRole {
		const markerBytesMax = 64
		data, err := io.ReadAll(io.LimitReader(file, markerBytesMax))
		if original, isCopy := stripChecksum(data); isCopy {
			data = original
		}
		return err == nil && (string(data) == "epoch-marker" || string(data) == "deletion-watermark")
	}
	if role == PackRole {
		magic := make([]byte, len(packMagic))
		_, err := io.ReadFull(file, magic)
		return err == nil && string(magic) == packMagic
	}
	const keysBytesMax = 64 << 10
	var header struct {
		Tool string `json:"tool"`
	}
	return json.NewDecoder(io.LimitReader(file, keysBytesMax)).Decode(&header) == nil && header.Tool == toolName
}
