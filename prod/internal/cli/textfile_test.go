package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"granary/prod/textfile"
	"granary/prod/textfile/textfiletest"
)

// TestHandMadeFiles gives each command its file in every form in which people save text, and one that is too large.
// In a case, {n} makes names unique to the form.
func TestHandMadeFiles(t *testing.T) {
	s := startTestStore(t)
	const roles = "replicas = 1\npartitions = 4\nnode = [{ name = 'éa', zone = 'a', capacity = '2T' }]\n"
	writeFiles(t, s.dir, map[string]string{
		"roles":  roles,
		"secret": "[keys.filed]\nid = 'filed'\nsecret_file = 'file'\n",
	})
	const export = `{"pk":"café{n}","sk":"b","values":["dmFsdWU="]}` + "\n" + `{"items":1}` + "\n"
	for n := range textfiletest.Forms("") {
		s.run(0, "", fmt.Sprintf("bucket create box%d --owner anna", n))
	}
	const statement = `"Effect": "Allow",` + "\n" + `"Action": "s3:GetObject", "Resource": "arn:aws:s3:::box{n}/café"`

	for _, c := range []struct {
		text    string
		command string // gets the text as DIR/file, and on standard input
		check   string // an optional second command
		want    string // pattern for the output of both
		limit   string // empty if the command reads no file of limited size
	}{
		{text: "[node]\nname = 'attic'\n", command: "config show -c DIR/file", want: `"attic"`, limit: "1 MiB"},
		{
			text:    "[buckets.applied{n}]\nowner = 'anna'\n",
			command: "apply --yes -f DIR/file",
			check:   "bucket list",
			want:    "\napplied{n} ",
			limit:   "1 MiB",
		},
		{
			text:    "an-example-secret \n", // a repetition fails if the secret differs
			command: "apply --yes -f DIR/secret",
			check:   "env --key filed --json --show-secret",
			want:    `"an-example-secret"`,
			limit:   "64 KiB",
		},
		{
			text:    "an-example-secret\n",
			command: "key import imported{n}",
			check:   "env --key imported{n} --json --show-secret",
			want:    `"an-example-secret"`,
		},
		{
			text:    `{"Statement": [{"Principal": "*", ` + statement + "}]}\n",
			command: "bucket policy box{n} --set DIR/file",
			want:    `box{n}/café"`,
			limit:   "1 MiB",
		},
		{
			text:    `{"Statement": [{` + statement + "}]}\n",
			command: "user create user{n} --policy DIR/file",
			check:   "policy show user/user{n}",
			want:    `box{n}/café"`,
			limit:   "1 MiB",
		},
		{
			text:    `{"CORSRules": [{"AllowedOrigins": ["https://a.example"],` + "\n" + `"AllowedMethods": ["PUT"]}]}`,
			command: "bucket cors box{n} --set DIR/file",
			want:    `https://a.example +PUT`,
			limit:   "1 MiB",
		},
		{
			text: `{"keys": [{"kty": "OKP", "crv": "Ed25519", "kid": "a",` + "\n" +
				`"x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}`,
			command: "provider add id{n} https://127.0.0.1/{n} --audience a --jwks DIR/file --skip-check",
			want:    "added provider id{n}",
			limit:   "1 MiB",
		},
		{text: "http://127.0.0.1:1/\n", command: "alert add hook{n} -", want: "Alerts go to hook{n}"},
		{
			text:    s.run(0, "", "verify demo --json"),
			command: "verify --check DIR/file",
			want:    "signature is valid",
			limit:   "128 MiB",
		},
		{text: roles, command: "layout simulate --roles DIR/file", want: "éa", limit: "16 MiB"},
		{
			text:    roles,
			command: "layout capacity-plan --to 3T --price a=1 --roles DIR/file",
			want:    "éa",
			limit:   "16 MiB",
		},
		{
			text:    s.run(0, "", "layout simulate --roles DIR/roles --json"),
			command: "layout simulate --roles DIR/roles --previous DIR/file --json",
			want:    `"moves": 0`,
			limit:   "128 MiB",
		},
		{text: export, command: "k2v import demo DIR/file", check: "k2v read demo café{n} b", want: "value"},
		{text: export, command: "k2v import demo -", want: "Imported 1 item"},
	} {
		for n := range textfiletest.Forms("") {
			expand := strings.NewReplacer("{n}", fmt.Sprint(n)).Replace
			form := textfiletest.Forms(expand(c.text))[n]
			s.in = string(form.Bytes)
			writeFiles(t, s.dir, map[string]string{"file": s.in})
			out := s.run(0, "", expand(c.command))
			if c.check != "" {
				out += s.run(0, "", expand(c.check))
			}
			if !regexp.MustCompile(expand(c.want)).MatchString(out) {
				t.Errorf("%s, %s: got\n%s\nwant %q", c.command, form.Name, out, c.want)
			}
		}
		if c.limit != "" {
			s.expectTooLarge(strings.ReplaceAll(c.command, "{n}", "0"), c.limit)
		}
	}
	s.expectTooLarge("user import DIR/file", "128 MiB")
	s.expectTooLarge("salvage DIR/none --to DIR/out --sse-c-key DIR/file", "64 KiB")
	writeExport(t, filepath.Join(s.dir, "export.zip"), map[string]string{"users": strings.Repeat(" ", 32<<20)})
	s.run(2, "users.json: the file is too large: the limit is 32 MiB", "user import DIR/export.zip")

	// An SSE-C key is binary, whatever it looks like.
	writeFiles(t, s.dir, map[string]string{"file": "\xef\xbb\xbf\r\n\x00" + strings.Repeat("k", 26)})
	s.run(1, "none", "salvage DIR/none --to DIR/out --sse-c-key DIR/file")

	writeFiles(t, s.dir, map[string]string{"file": `{"CORSRules": []}` + "\n" + `{"CORSRules": []}`})
	s.run(2, "unexpected data after the document", "bucket cors demo --set DIR/file")

	// JSON would turn this letter into U+FFFD, and the statement would apply to another key.
	latin1 := strings.ReplaceAll(statement, "é", "\xe9")
	writeFiles(t, s.dir, map[string]string{"file": `{"Statement": [{` + latin1 + "}]}"})
	s.run(2, "file:2: the file is not text in UTF-8", "user create latin --policy DIR/file")

	writeFiles(t, s.dir, map[string]string{"file": "[node]\n\u00A0name = 'attic'\n"})
	for _, command := range []string{"config check -c", "apply -f", "layout simulate --roles"} {
		s.run(2, `2.*no-break space`, command+" DIR/file")
	}
}

// TestDiskAddEditsUTF16 checks that the edited configuration does not mix encodings.
func TestDiskAddEditsUTF16(t *testing.T) {
	t.Parallel()
	s := newSandbox(t)
	s.at = "oak"
	for _, form := range textfiletest.Forms("# café\n[node]\nname = 'oak'\n") {
		writeFiles(t, s.dir, map[string]string{"oak/granary.toml": string(form.Bytes)})
		s.run("granary disk add second --allow-unmounted --yes")
		s.find(`(?s)\A# café\n\[node]\nname = 'oak'\n\n\[data]\ndisks = .*/second"`, "cat oak/granary.toml")
	}
}

// expectTooLarge checks that a command refuses DIR/file if it is huge, and names the limit.
func (s *testStore) expectTooLarge(command, limit string) {
	s.t.Helper()
	if err := os.Truncate(filepath.Join(s.dir, "file"), 2*int64(textfile.ListMax)); err != nil {
		s.t.Fatal(err)
	}
	s.run(2, "/file: the file is too large: the limit is "+limit, command)
}
