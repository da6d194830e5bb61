package cli

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
)

// TestTrashCommands follows a file through the trash of a place on a real node.
func TestTrashCommands(t *testing.T) {
	s := startTestStore(t)
	s.run(0, "", "group create family")
	s.run(0, "", "user create ben --group family")
	s.run(0, "and a trash", "place create group/family")
	s.run(0, "", "bucket allow family --key anna --read --write --owner")

	member, ctx := s.client("family"), t.Context()
	s.env = []string{"AWS_ACCESS_KEY_ID=" + member.Key, "AWS_SECRET_ACCESS_KEY=" + member.Secret}
	writeFiles(t, s.dir, map[string]string{"files/tax.pdf": "tax"})
	s.run(0, "", "import DIR/files family --skip dates")
	s.env = nil
	deleteFile := func() {
		t.Helper()
		if err := member.Delete(ctx, "tax.pdf", ""); err != nil {
			t.Fatal(err)
		}
	}
	deleteFile()
	s.run(0, `deleted +3 B  tax.pdf\n1 file \(3 B\) in the trash`, "place trash list family")

	var files []struct{ Version string }
	if err := json.Unmarshal([]byte(s.run(0, "", "place trash list family --json")), &files); err != nil {
		t.Fatal(err)
	}
	if err := member.Delete(ctx, "tax.pdf", files[0].Version); err == nil || !strings.Contains(err.Error(), "trash") {
		t.Fatalf("deleting a version with the owner permission: %v", err)
	}
	s.run(1, "trash disable", "bucket versioning family --suspend")
	s.run(1, "cannot have both", "bucket lifecycle family --expire-noncurrent 1d --yes")
	s.run(0, "1 object undeleted", "object undelete family tax.pdf")
	s.run(0, "^0 files", "place trash list family")

	s.run(0, "0 deleted, 0 unchanged\nkept: .tax.pdf", "object restore family tax.pdf --at 1h")
	s.run(0, "^0 files", "place trash list family")

	s.run(0, "emptied by operators, user/ben", "place trash allow family user/ben")
	s.run(0, "", "user delete ben")
	s.run(0, "trash +keeps files for 30 days; can be emptied by operators\n", "bucket info family")
	s.run(1, "no permission for user/ben", "place trash deny family user/ben")

	s.run(0, "has no trash", "place trash disable family")
	s.run(0, "granary place trash enable family", "group info family")
	s.run(1, "more than 30 days ago", "place trash enable family")
	s.run(0, "keeps files for 30 days", "place trash enable family --yes")

	deleteFile()
	s.run(1, "--yes", "place trash empty family")
	s.run(0, `Deleted 1 file \(3 B\)`, "place trash empty family --yes")
	s.server.awaitOutput(`trash emptied.*bucket=family.*by=operator.*files=1`) // although there is no audit log
	s.run(0, "", "bucket delete family")
}

// TestPurgeCommands frees the space of a versioned bucket, gives it away, and deletes it, on a real node.
func TestPurgeCommands(t *testing.T) {
	s := startTestStore(t)
	s.run(0, "", "bucket create videos --owner anna")
	s.run(0, "", "bucket versioning videos --enable")
	s.run(0, "", "bucket create copy --owner anna")
	anna := s.client("videos")
	for _, size := range []int{2_000_000, 1_000_000} {
		content := strings.NewReader(strings.Repeat("x", size))
		if _, err := anna.Put(t.Context(), "film", http.Header{}, content, content.Size()); err != nil {
			t.Fatal(err)
		}
	}
	s.run(0, `(?s)1.0 MB of current objects, 2.0 MB of old versions, and 0 B.*videos +1 +1.0 MB +2.0 MB`, "usage")

	s.run(1, `(?s)old versions \(2.0 MB\).*confirm with --yes`, "bucket delete-old-versions videos")
	s.run(0, `deleted 1 old version \(2.0 MB\)`, "bucket delete-old-versions videos --yes")

	s.run(0, "", "key create ben")
	s.run(0, "now belongs to ben", "bucket transfer videos --owner ben")
	s.run(0, `^bucket videos already belongs to ben[^\n]*\n$`, "bucket transfer videos --owner ben")
	s.run(0, `videos +ben`, "bucket list")

	s.in = anna.Secret + "\n"
	s.run(0, "", "bucket replicate videos "+anna.Endpoint+" --bucket copy --deletions --key "+anna.Key)
	s.run(1, "--with-contents", "bucket delete videos --yes")
	s.run(1, `(?s)its 1 object and.*REPLICATION passes these deletions on to \S+/copy.*`+
		`from now on may be deleted too.*confirm with --yes`, "bucket delete videos --with-contents")
	s.run(0, `deleted bucket videos with its contents \(1.0 MB\)`, "bucket delete videos --with-contents --yes")
	s.run(1, "no such bucket", "bucket info videos")
}
