package notification

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"granary/core/lib/golden"
	"granary/core/store/bucket"
	"granary/core/store/object"
)

// TestMessage pins the message format. The expected signature was computed with openssl dgst -sha256 -hmac.
func TestMessage(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 890e6, time.UTC)
	b := &bucket.Bucket{Name: "photos", Notification: &bucket.NotificationConfig{Events: []string{"*"}}}
	body, n, err := buildMessage("north", b, []object.Change{
		{Key: "a b/ü", Kind: object.Created, Version: "v1", ETag: "0123", At: at,
			Sequence: bytes.Repeat([]byte{10}, 32)},
		{Key: "a b/ü", Kind: object.MarkerCreated, Version: "v2", At: at,
			Sequence: bytes.Repeat([]byte{11}, 32)},
	})
	if err != nil || n != 2 {
		t.Fatal(n, err)
	}
	var text bytes.Buffer
	if err := json.Indent(&text, body, "", "  "); err != nil {
		t.Fatal(err)
	}
	golden.Check(t, "testdata/message.json", text.String()+"\n")
	if got, want := signBody("secret", []byte("body")), "sha256="+
		"dc46983557fea127b43af721467eb9b3fde2338fe3e14f51952aa8478c13d355"; got != want {
		t.Errorf("signed %s, want %s", got, want)
	}
}

// TestLongMessageIsSplit: a message is closed soon after it reaches messageSizeMax, and the next message continues
// from there.
func TestLongMessageIsSplit(t *testing.T) {
	b := &bucket.Bucket{Name: "photos", Notification: &bucket.NotificationConfig{Events: []string{"*"}}}
	page := make([]object.Change, 1000)
	for i := range page {
		page[i] = object.Change{Key: object.Key(strings.Repeat("ü", 512)), Kind: object.Created}
	}
	for told := 0; told < len(page); {
		body, n, err := buildMessage("north", b, page[told:])
		if err != nil || n == 0 || len(body) > messageSizeMax+8<<10 || !json.Valid(body) {
			t.Fatalf("%d bytes about %d changes: %v", len(body), n, err)
		}
		told += n
	}
}
