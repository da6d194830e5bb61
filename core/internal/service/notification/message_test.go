package notification

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"granary/core/internal/store/object/changefeed"
	"granary/core/lib/golden"
	"granary/core/store/bucket"
	"granary/core/store/object"
	"granary/core/store/object/model"
)

// TestMessage pins the message format. The expected signature was computed with openssl dgst -sha256 -hmac.
func TestMessage(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 890e6, time.UTC)
	rules := []bucket.NotificationRule{{Events: []string{"*"}}}
	body, n, err := buildMessage("north", "photos", rules, []changefeed.Change{
		{Key: "a b/ü", Kind: model.Created, Version: "v1", ETag: "0123", At: at,
			Sequence: bytes.Repeat([]byte{10}, 32)},
		{Key: "a b/ü", Kind: model.MarkerCreated, Version: "v2", At: at,
			Sequence: bytes.Repeat([]byte{11}, 32)},
	}, messageSizeMax)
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
	rules := []bucket.NotificationRule{{Events: []string{"*"}}}
	page := make([]changefeed.Change, 1000)
	for i := range page {
		page[i] = changefeed.Change{Key: object.Key(strings.Repeat("ü", 512)), Kind: model.Created}
	}
	for told := 0; told < len(page); {
		body, n, err := buildMessage("north", "photos", rules, page[told:], messageSizeMax)
		if err != nil || n == 0 || len(body) > messageSizeMax+8<<10 || !json.Valid(body) {
			t.Fatalf("%d bytes about %d changes: %v", len(body), n, err)
		}
		told += n
	}
}

// TestRecordPerRule: a change yields one record for each rule that it matches, with the rule's ID. A change for
// which S3 has no event yields none.
func TestRecordPerRule(t *testing.T) {
	rules := []bucket.NotificationRule{{ID: "all", Events: []string{"*"}},
		{ID: "jpg", Events: []string{"*"}, Suffix: ".jpg"}}
	body, _, err := buildMessage("north", "photos", rules, []changefeed.Change{{Key: "a.txt", Kind: model.Created},
		{Key: "b.jpg", Kind: model.Deleted, Cause: model.CauseExpiration}, {Key: "c", Kind: model.MetadataChanged}},
		messageSizeMax)
	var m struct{ Records []eventRecord }
	if err != nil || json.Unmarshal(body, &m) != nil {
		t.Fatalf("%s: %v", body, err)
	}
	got := ""
	for _, r := range m.Records {
		got += r.S3.Configuration + " " + r.S3.Object.Key + " " + r.Version + ", "
	}
	if want := "all a.txt 2.1, all b.jpg 2.3, jpg b.jpg 2.3, "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
