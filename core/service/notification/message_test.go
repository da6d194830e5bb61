package notification

import (
	"bytes"
	"encoding/json"
	"testing"
	"time"

	"granary/core/lib/golden"
	"granary/core/store/bucket"
	"granary/core/store/object/changefeed"
	"granary/core/store/object/model"
)

// TestMessage pins the message format. The expected signature was computed with openssl dgst -sha256 -hmac.
func TestMessage(t *testing.T) {
	at := time.Date(2026, 3, 4, 5, 6, 7, 890e6, time.UTC)
	var text bytes.Buffer
	for _, c := range []changefeed.Change{
		{
			Key:      "a b/ü",
			Kind:     model.Created,
			Version:  "v1",
			ETag:     "0123",
			At:       at,
			Sequence: bytes.Repeat([]byte{10}, 32),
		},
		{
			Key:      "a b/ü",
			Kind:     model.MarkerCreated,
			Version:  "v2",
			At:       at,
			Sequence: bytes.Repeat([]byte{11}, 32),
		},
	} {
		body, err := buildMessage("north", "photos", "", &c)
		if err != nil || json.Indent(&text, append(body, '\n'), "", "  ") != nil {
			t.Fatalf("%s: %v", body, err)
		}
	}
	golden.Check(t, "testdata/message.json", text.String())
	if got, want := signBody("secret", []byte("body")), "sha256="+
		"dc46983557fea127b43af721467eb9b3fde2338fe3e14f51952aa8478c13d355"; got != want {
		t.Errorf("signed %s, want %s", got, want)
	}
}

// TestRecordPerRule: a change yields one record for each rule that it matches, with the rule's ID. A change for
// which S3 has no event yields none.
func TestRecordPerRule(t *testing.T) {
	rules := []bucket.NotificationRule{{ID: "all", Events: []string{"*"}},
		{ID: "jpg", Events: []string{"*"}, Suffix: ".jpg"}}
	got := ""
	for _, c := range []changefeed.Change{{Key: "a.txt", Kind: model.Created},
		{Key: "b.jpg", Kind: model.Deleted, Cause: model.CauseExpiration}, {Key: "c", Kind: model.MetadataChanged}} {
		for _, rule := range matchingRules(rules, &c) {
			r := newEventRecord("north", "photos", rule.ID, &c)
			got += r.S3.Configuration + " " + r.S3.Object.Key + " " + r.Version + ", "
		}
	}
	if want := "all a.txt 2.1, all b.jpg 2.3, jpg b.jpg 2.3, "; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
