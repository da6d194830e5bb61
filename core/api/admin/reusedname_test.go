package admin_test

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"granary/core/api/admin/accessapi"
)

// A deleted name can be taken again, but needs a confirmation. The refusal names the policies that would pass its
// access on.
func TestReusedNameNeedsConfirmation(t *testing.T) {
	w := newCluster(t)
	w.must("POST", "/v1/identities", `{"id":"user/marianne"}`, nil)
	w.must("DELETE", "/v1/identities/user%2Fmarianne", "", nil)
	status, text := w.do("POST", "/v1/identities", `{"id":"user/marianne"}`, nil)
	if status != http.StatusConflict || !strings.Contains(text, "confirmation_required") {
		t.Errorf("a name to which no policy refers: %d %s", status, text)
	}

	const homes = `{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:GetObject",` +
		`"Resource":"arn:aws:s3:::photos/${aws:username}/*"}}`
	w.must("POST", "/v1/identities", fmt.Sprintf(`{"id":"group/staff","policy":%q}`, homes), nil)
	w.must("POST", "/v1/identities", `{"id":"user/newcomer"}`, nil)

	for _, request := range []struct{ path, fields string }{
		{"/v1/keys/import", `"id":"marianne","secret":"0123456789abcdef0123456789abcdef"`},
		{"/v1/identities", `"id":"user/marianne"`},
	} {
		status, text := w.do("POST", request.path, "{"+request.fields+"}", nil)
		if status != http.StatusConflict || !strings.Contains(text, "group/staff") {
			t.Errorf("%s: %d %s; want a refusal that names the group", request.path, status, text)
		}
		w.must("POST", request.path, "{"+request.fields+`,"reuse_name":true}`, nil)
	}
}

// Version 0.6.0 refuses the entry of a deleted name unless a user could have it, so the others are in a field that it
// ignores. The name of that field is part of the format of backups.
func TestBackupKeepsDeletionsApart(t *testing.T) {
	w := newCluster(t)
	for _, id := range []string{"APPKEY01", "app"} {
		w.must("POST", "/v1/keys/import", fmt.Sprintf(`{"id":%q,"secret":%q}`, id, aSecret), nil)
		w.must("DELETE", "/v1/keys/"+id, "", nil)
	}
	for _, id := range []string{"group/staff", "role/deploy", "user/anna"} {
		w.must("POST", "/v1/identities", fmt.Sprintf(`{"id":%q}`, id), nil)
		w.must("DELETE", "/v1/identities/"+url.PathEscape(id), "", nil)
	}

	type entry struct {
		Key     string
		Deleted bool
	}
	var backup struct{ Entries, Deletions []entry }
	w.must("GET", "/v1/backup", "", &backup)
	known := slices.DeleteFunc(backup.Entries, func(e entry) bool { return !e.Deleted })
	const want = "[{app true} {user/anna true}] [{APPKEY01 true} {group/staff true} {role/deploy true}]"
	if got := fmt.Sprint(known, backup.Deletions); got != want {
		t.Errorf("deleted entries and deletions: %s, want %s", got, want)
	}
}

// Whoever chooses the secret of the mail server's key can read the buckets of all mailboxes.
func TestMailKeyCannotBeImported(t *testing.T) {
	request := fmt.Sprintf(`{"id":"granary-mail","secret":%q,"reuse_name":true}`, aSecret)
	if status, text := newCluster(t).do("POST", "/v1/keys/import", request, nil); !strings.Contains(text, "reserved") {
		t.Errorf("%d %s", status, text)
	}
}

// The cluster forgets the deletion of a generated key, as if the key had come from another cluster.
func TestGeneratedKeyNeedsConfirmation(t *testing.T) {
	var k accessapi.Key
	newCluster(t).must("POST", "/v1/keys", `{}`, &k)
	w, request := newCluster(t), fmt.Sprintf(`{"id":%q,"secret":%q`, k.ID, k.Secret)
	if status, text := w.do("POST", "/v1/keys/import", request+"}", nil); !strings.Contains(text, "--reuse-name") {
		t.Errorf("the import of a generated key: %d %s", status, text)
	}
	w.must("POST", "/v1/keys/import", request+`,"reuse_name":true}`, nil)
	w.must("POST", "/v1/keys/import", request+"}", nil)
	w.must("POST", "/v1/keys/import", fmt.Sprintf(`{"id":"GK%024d","secret":"%064d"}`, 1, 1), nil) // as in Garage
}
