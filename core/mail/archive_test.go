package mail

import (
	"reflect"
	"testing"

	"granary/core/api/k2v/client"
)

// FuzzArchiveFile checks that any records with a valid checksum are either rejected or survive a round trip.
//
//fuzz:others
func FuzzArchiveFile(f *testing.F) {
	sample := archiveFile{
		items:    []client.Entry{{PK: "p", SK: "s", Values: []client.Value{{1}, {}}}},
		objects:  []archivedObject{{"raw/x", []byte("x")}},
		messages: []string{BlobID{}.String()},
	}
	data := sample.encode("name")
	f.Add(data[:len(data)-32])
	f.Fuzz(func(t *testing.T, body []byte) {
		data := append(body[:len(body):len(body)], archiveChecksum("name", body)...)
		if _, err := decodeArchiveFile("another name", data); err == nil {
			t.Error("a renamed file was accepted")
		}
		if file, err := decodeArchiveFile("name", data); err == nil {
			if again, err := decodeArchiveFile("name", file.encode("name")); !reflect.DeepEqual(again, file) {
				t.Errorf("%+v became %+v: %v", file, again, err)
			}
		}
	})
}
