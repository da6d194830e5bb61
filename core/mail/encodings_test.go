package mail

import (
	"testing"

	"granary/core/api/k2v/client"
	"granary/core/lib/golden"
)

func TestGoldenEncodings(t *testing.T) {
	view := &View{
		UIDNext:         10,
		HighestModSeq:   99,
		expungeHorizon:  3,
		lastConditional: 7,
		Messages:        NewMessageList([]Message{{2, 100, 99, BlobID{1}, Seen, 5 << 12}}),
		expunged:        NewMessageList([]Message{{1, 7, 50, BlobID{3}, "", 0}}),
	}
	archive := archiveFile{
		items:    []client.Entry{{PK: "p", SK: "s", Values: []client.Value{{1}}}},
		objects:  []archivedObject{{"key", []byte("content")}},
		messages: []string{"blob"},
	}
	golden.CheckEncodings(t, map[string][]byte{
		"checkpoint.marshal": golden.Must(newCheckpoint(1, view, nil).marshal()),
		"archiveFile.encode": archive.encode("name"),
		"chunkNonce":         chunkNonce(1),
	})
}
