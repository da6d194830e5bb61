package cli

import (
	"path/filepath"
	"strings"
	"testing"
)

// TestRevocationListsSettings checks that the revocation of a key shows what its thief can have left behind, and no
// bucket whose settings the key could not change.
func TestRevocationListsSettings(t *testing.T) {
	s := newSandbox(t)
	startOak(s)
	s.runLines(`granary key create me
		granary key create reader
		granary user create anna
		granary bucket create photos --owner me
		granary bucket create plain --owner me
		granary bucket create shared --owner user/anna
		granary bucket allow photos --key reader --read --write
		granary bucket allow shared --key me --read
		granary bucket public shared
		granary webhook set hook https://hooks.example.org/ --buckets photos`)
	phone := s.find(`key id +(\S+)`, "granary key create phone --user anna")

	// This key may configure a bucket that it can neither list nor see.
	writeFiles(t, s.dir, map[string]string{"deploy.json": `{"Version":"2012-10-17","Statement":{"Effect":"Allow",` +
		`"Action":"s3:PutLifecycleConfiguration","Resource":"arn:aws:s3:::*otos"}}`})
	s.run("granary user create deploy --policy " + filepath.Join(s.dir, "deploy.json"))
	deploy := s.find(`key id +(\S+)`, "granary key create deploy --user deploy")

	thief := clientOn(s, "oak", "photos")
	for subresource, document := range map[string]string{
		"policy": `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject",` +
			`"Resource":"arn:aws:s3:::photos/*"}}`,
		"lifecycle": "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days>" +
			"</Expiration></Rule></LifecycleConfiguration>",
		"website": "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>" +
			"</WebsiteConfiguration>",
		"notification": "<NotificationConfiguration><QueueConfiguration><Queue>arn:aws:sqs:::hook</Queue>" +
			"<Event>s3:ObjectCreated:*</Event></QueueConfiguration></NotificationConfiguration>",
	} {
		if _, err := thief.PutSubresource(t.Context(), subresource, []byte(document)); err != nil {
			t.Fatalf("%s: %v", subresource, err)
		}
	}
	s.run("granary user disable anna")

	const all = "photos: public access, policy, expiration rules, webhooks, website"
	for _, tt := range []struct{ command, want string }{
		{"rotate me --overlap 1h", ""},
		{"rotate me --overlap 0s", all},
		{"delete reader", ""},
		{"delete " + deploy, all},
		{"delete me", all},
		{"delete " + phone, "shared: public access, policy"},
	} {
		var listed []string
		for line := range strings.Lines(s.run("granary key " + tt.command)) {
			if strings.HasPrefix(line, "  ") {
				listed = append(listed, strings.TrimSpace(line))
			}
		}
		if got := strings.Join(listed, "\n"); got != tt.want {
			t.Errorf("key %s lists %q, want %q", tt.command, got, tt.want)
		}
	}
}
